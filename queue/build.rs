//! Compiles this crate's proto files without protoc. Byte fields become `Bytes`, so that received data is
//! stored and applied without a copy.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["queue.proto", "stored.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .message_attribute(".hongbao.queue.v1.Stats", "#[derive(serde::Serialize)]")
        .codec_path("::world::codec::SmallCodec")
        .compile_fds(descriptors)?;
    Ok(())
}
