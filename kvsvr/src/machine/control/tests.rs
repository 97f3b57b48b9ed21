//! Tests of the control machine: against a model, and the bytes and keys that it stores.

mod bytes;
mod layout;
mod model;
mod model_steps;
