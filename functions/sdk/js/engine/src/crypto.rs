//! The algorithms behind `crypto.subtle` and `node:crypto`, all from the crates of `RustCrypto`.
//! Their units check the arguments first. Null stands for an invalid key or ciphertext.

use crate::quickjs::{Arguments, Result, Value};
use aes_gcm::AesGcm;
use aes_gcm::aead::consts::{U12, U16};
use aes_gcm::aead::{Aead, KeyInit, Payload};
use aes_gcm::aes::{Aes128, Aes192, Aes256};
use hmac::{Mac, SimpleHmac};
use p256::ecdsa::signature::hazmat::PrehashVerifier;
use p256::ecdsa::{Signature, VerifyingKey};
use rsa::pkcs8::DecodePublicKey;
use rsa::traits::PublicKeyParts;
use rsa::{BoxedUint, Pkcs1v15Sign};
use sha2::Digest;
use subtle::ConstantTimeEq;

/// Calls a generic function with the hash that has this name in Node.js.
macro_rules! with_hash {
    ($name:expr, $($function:ident)::+($($argument:expr),*)) => {
        match $name.to_text()?.as_str() {
            "md5" => $($function)::+::<md5::Md5>($($argument),*),
            "sha1" => $($function)::+::<sha1::Sha1>($($argument),*),
            "sha224" => $($function)::+::<sha2::Sha224>($($argument),*),
            "sha256" => $($function)::+::<sha2::Sha256>($($argument),*),
            "sha384" => $($function)::+::<sha2::Sha384>($($argument),*),
            "sha512" => $($function)::+::<sha2::Sha512>($($argument),*),
            other => return Err(format!("the engine has no hash {other}").into()),
        }
    };
}

/// `digest(hash, data)`.
pub fn digest(call: &Arguments) -> Result<Value> {
    fn of<D: Digest>(data: &[u8]) -> Value {
        D::digest(data)[..].into()
    }
    let data = call[1].to_bytes()?;
    Ok(with_hash!(call[0], of(&data)))
}

/// `hmac(hash, key, data)`.
pub fn hmac(call: &Arguments) -> Result<Value> {
    fn of<D: Digest + hmac::digest::common::BlockSizeUser>(
        key: &[u8],
        data: &[u8],
    ) -> Option<Value> {
        let mac = SimpleHmac::<D>::new_from_slice(key).ok()?;
        Some(mac.chain_update(data).finalize().into_bytes()[..].into())
    }
    let key = call[1].to_bytes()?;
    let data = call[2].to_bytes()?;
    Ok(with_hash!(call[0], of(&key, &data)).into())
}

/// `areEqual(bytes, bytes)`, in constant time.
pub fn are_equal(call: &Arguments) -> Result<Value> {
    Ok(bool::from(call[0].to_bytes()?.ct_eq(&call[1].to_bytes()?)).into())
}

/// `aesGcm(key, nonce, data, additionalData, encrypts)`.
pub fn aes_gcm(call: &Arguments) -> Result<Value> {
    fn run<A: Aead + KeyInit>(
        key: &[u8],
        nonce: &[u8],
        payload: Payload,
        encrypts: bool,
    ) -> Option<Vec<u8>> {
        let cipher = A::new_from_slice(key).ok()?;
        let nonce = nonce.try_into().ok()?;
        if encrypts {
            cipher.encrypt(nonce, payload).ok()
        } else {
            cipher.decrypt(nonce, payload).ok()
        }
    }
    let key = call[0].to_bytes()?;
    let nonce = call[1].to_bytes()?;
    let payload = Payload {
        msg: &call[2].to_bytes()?,
        aad: &call[3].to_bytes()?,
    };
    let run = match (key.len(), nonce.len()) {
        (16, 12) => run::<AesGcm<Aes128, U12>>,
        (16, _) => run::<AesGcm<Aes128, U16>>,
        (24, 12) => run::<AesGcm<Aes192, U12>>,
        (24, _) => run::<AesGcm<Aes192, U16>>,
        (_, 12) => run::<AesGcm<Aes256, U12>>,
        _ => run::<AesGcm<Aes256, U16>>,
    };
    Ok(run(&key, &nonce, payload, call[4].is_true())
        .as_deref()
        .into())
}

/// `rsaKey(spki)` or `rsaKey(modulus, exponent)` returns `[modulus, exponent]`.
pub fn rsa_key(call: &Arguments) -> Result<Value> {
    let key = if call[1].is_undefined() {
        rsa::PublicKey::from_public_key_der(&call[0].to_bytes()?).ok()
    } else {
        rsa_from_numbers(call)?
    };
    let numbers = key.map(|key| Value::from_iter([&key.n_bytes()[..], &key.e_bytes()[..]]));
    Ok(numbers.into())
}

/// `rsaVerify(modulus, exponent, hash, digest, signature)`, with the padding of PKCS #1 v1.5.
pub fn rsa_verify(call: &Arguments) -> Result<Value> {
    let scheme = with_hash!(call[2], Pkcs1v15Sign::new());
    let digest = call[3].to_bytes()?;
    let signature = call[4].to_bytes()?;
    let key = rsa_from_numbers(call)?;
    Ok(key
        .is_some_and(|key| key.verify(scheme, &digest, &signature).is_ok())
        .into())
}

/// `p256Key(bytes, isSpki)` returns the uncompressed point.
pub fn p256_key(call: &Arguments) -> Result<Value> {
    let bytes = call[0].to_bytes()?;
    let key = if call[1].is_true() {
        VerifyingKey::from_public_key_der(&bytes).ok()
    } else {
        VerifyingKey::from_sec1_bytes(&bytes).ok()
    };
    Ok(key
        .map(|key| Value::from(key.to_sec1_point(false).as_bytes()))
        .into())
}

/// `p256Verify(point, digest, signature)`.
pub fn p256_verify(call: &Arguments) -> Result<Value> {
    let key = VerifyingKey::from_sec1_bytes(&call[0].to_bytes()?);
    let digest = call[1].to_bytes()?;
    let signature = Signature::from_slice(&call[2].to_bytes()?);
    let verified = key.and_then(|key| key.verify_prehash(&digest, &signature?));
    Ok(verified.is_ok().into())
}

fn rsa_from_numbers(call: &Arguments) -> Result<Option<rsa::PublicKey>> {
    let modulus = BoxedUint::from_be_slice_vartime(&call[0].to_bytes()?);
    let exponent = BoxedUint::from_be_slice_vartime(&call[1].to_bytes()?);
    Ok(rsa::PublicKey::new(modulus, exponent).ok())
}
