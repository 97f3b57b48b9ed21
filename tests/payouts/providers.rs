//! Alipay and WeChat Pay, against local servers that are written from the providers' documents. No test calls a
//! provider.

mod alipay;
mod client;
mod key_files;
mod payer;
mod sdks;
mod signatures;
mod wechat;
mod withdrawal;
