//! Compiles this crate's proto files without protoc. Byte fields become `Bytes`, so that received data is
//! stored and applied without a copy.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    println!("cargo::rerun-if-changed=../base/world/proto");
    let files = ["queue.proto", "producers.proto", "stored.proto"];
    let descriptors = protox::compile(files, ["proto", "../base/world/proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .message_attribute(".hongbao.queue.v1.Stats", "#[derive(serde::Serialize)]")
        .codec_path("::world::codec::SmallCodec")
        .extern_path(".hongbao.mux.v1", "::world::mux")
        .compile_fds(descriptors)?;
    Ok(())
}
