//! A Protobuf codec for gRPC whose buffers are sized for small messages.
//!
//! tonic gives every call an 8 KiB buffer for encoding and another for decoding. A put has 200 bytes, so
//! allocating these buffers costs more than encoding it. Also, keeping one field of a request keeps its whole
//! buffer alive. Larger messages grow their buffers.
//!
//! Invariant: the bytes on the wire are the same as with `tonic_prost::ProstCodec`.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Initial size of a call's buffer. Most messages of etcd clients fit, and allocators serve this size
/// quickly.
const BUFFER_BYTES: usize = 512;
/// A stream's messages are batched up to this size before they are sent. It is tonic's default.
const GATHER_BYTES: usize = 32 * 1024;

/// Codec of the generated services and clients: encodes `T` and decodes `U`.
#[derive(Clone, Copy, Debug)]
pub struct SmallCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallCodec<T, U> {
    fn default() -> SmallCodec<T, U> {
        SmallCodec(PhantomData)
    }
}

impl<T, U> Codec for SmallCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, GATHER_BYTES))
    }

    fn decoder(&mut self) -> ProstDecoder<U> {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, GATHER_BYTES))
    }
}
