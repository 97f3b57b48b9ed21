//! Compiles the proto of the long link, without protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    // They hold sessions and tickets.
    let secrets = ["Hello", "Welcome", "Open", "Packet"].map(|name| format!(".hongbao.link.v1.{name}"));
    tonic_prost_build::configure()
        .build_transport(false)
        .bytes(".")
        .skip_debug(secrets)
        .compile_fds(protox::compile(["link.proto"], ["proto"])?)?;
    Ok(())
}
