//! Parser for the client's SCRAM messages (RFC 5802, section 7).
//!
//! ```text
//! first = gs2 "," ["a=" authzid] "," ["m=" ..] "n=" user "," "r=" nonce *("," attribute "=" value)
//! final = "c=" base64(gs2 header) "," "r=" nonce *("," extension) "," "p=" base64(proof)
//! ```

use crate::{Error, Mechanism, Scram};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Client's first message.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientFirst<'a> {
    /// GS2 header, `n,,` with an optional authorization id. The final message must repeat it.
    pub header: &'a str,
    /// Rest of the message, which the proof covers.
    pub bare: &'a str,
    /// Authorization id, if given.
    pub authorization: Option<String>,
    pub user: String,
    pub nonce: &'a str,
}

/// Client's final message.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientFinal<'a> {
    /// GS2 header of the first message, as repeated by the client.
    pub header: Vec<u8>,
    pub nonce: &'a str,
    /// Message without the proof. The proof covers this part.
    pub without_proof: &'a str,
    pub proof: Vec<u8>,
}

impl<'a> ClientFirst<'a> {
    /// Parses the message. `known` is a user name that the client sent before the SASL exchange,
    /// see [`crate::Exchange::for_user`].
    pub fn parse(scram: Scram, token: &'a [u8], known: Option<&str>) -> Result<Self, Error> {
        let wrong = |what| Error::Token {
            mechanism: Mechanism::Scram(scram),
            what,
        };
        let text = std::str::from_utf8(token).map_err(|_| wrong("it is not UTF-8"))?;
        let mut parts = text.splitn(3, ',');
        let (Some(binding), Some(authorization), Some(bare)) =
            (parts.next(), parts.next(), parts.next())
        else {
            return Err(wrong("expected n,[a=NAME],n=USER,r=NONCE"));
        };
        // Kafka accepts no other value either. That includes `y`, from clients that support channel
        // binding but believe that the server does not.
        if binding != "n" && (binding != "y" || known.is_none()) {
            return Err(wrong("channel binding is not supported: expected n"));
        }
        let authorization = match authorization.strip_prefix("a=") {
            Some(name) => Some(unescape(name).ok_or_else(|| {
                wrong("the name has an invalid escape: expected =2C or =3D after each =")
            })?),
            None if authorization.is_empty() => None,
            None => {
                return Err(wrong(
                    "expected a=NAME or nothing between the first two commas",
                ));
            }
        };
        let mut attributes = bare.split(',');
        let user = attributes
            .next()
            .and_then(|user| user.strip_prefix("n="))
            .filter(|user| !user.is_empty() || known.is_some());
        let user = user.ok_or_else(|| wrong("expected n=USER"))?;
        let user = known
            .map(str::to_owned)
            .or_else(|| unescape(user))
            .ok_or_else(|| {
                wrong("the name has an invalid escape: expected =2C or =3D after each =")
            })?;
        let nonce = attributes
            .next()
            .and_then(|nonce| nonce.strip_prefix("r="))
            .filter(|nonce| is_valid_nonce(nonce));
        let nonce = nonce.ok_or_else(|| wrong("expected r=NONCE, of printable ASCII"))?;
        // Delegation tokens are not supported. Accepting the extension would authenticate the
        // client as its token id instead of the token's owner.
        if attributes.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(wrong(
                "tokenauth=true, but delegation tokens are not supported",
            ));
        }
        Ok(Self {
            header: &text[..text.len() - bare.len()],
            bare,
            authorization,
            user,
            nonce,
        })
    }
}

impl<'a> ClientFinal<'a> {
    pub fn parse(scram: Scram, token: &'a [u8]) -> Result<Self, Error> {
        let wrong = |what| Error::Token {
            mechanism: Mechanism::Scram(scram),
            what,
        };
        let text = std::str::from_utf8(token).map_err(|_| wrong("it is not UTF-8"))?;
        let (without_proof, proof) = text
            .rsplit_once(",p=")
            .ok_or_else(|| wrong("expected p=PROOF at its end"))?;
        let proof = STANDARD
            .decode(proof)
            .map_err(|_| wrong("the proof is not base64"))?;
        let mut attributes = without_proof.split(',');
        let header = attributes
            .next()
            .and_then(|header| header.strip_prefix("c="));
        let header = header.and_then(|header| STANDARD.decode(header).ok());
        let header = header.ok_or_else(|| wrong("expected c=BASE64 at its start"))?;
        let nonce = attributes.next().and_then(|nonce| nonce.strip_prefix("r="));
        let nonce = nonce.ok_or_else(|| wrong("expected r=NONCE after c="))?;
        Ok(Self {
            header,
            nonce,
            without_proof,
            proof,
        })
    }
}

fn is_valid_nonce(nonce: &str) -> bool {
    !nonce.is_empty()
        && nonce
            .bytes()
            .all(|byte| (0x21..=0x7e).contains(&byte) && byte != b',')
}

/// Decodes a user name, in which `=2C` is a comma and `=3D` an equals sign. Any other use of `=` is
/// invalid.
fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut plain = parts.next()?.to_owned();
    for part in parts {
        let escaped = part.get(..2)?;
        let rest = part.get(2..)?;
        plain.push(match escaped {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        plain.push_str(rest);
    }
    Some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_messages_are_parsed() {
        let first = ClientFirst::parse(
            Scram::Sha256,
            b"n,a=b=3Dc,n=b=3Dc=2Cd,r=abc,color=red",
            None,
        )
        .unwrap();
        assert_eq!(first.header, "n,a=b=3Dc,");
        assert_eq!(first.bare, "n=b=3Dc=2Cd,r=abc,color=red");
        assert_eq!(
            (
                first.authorization.as_deref(),
                first.user.as_str(),
                first.nonce
            ),
            (Some("b=c"), "b=c,d", "abc")
        );
    }

    #[test]
    fn malformed_messages_are_refused_without_a_panic() {
        for token in [
            &b""[..],
            b"n",
            b"n,,",
            b"n,,n=",
            b"n,,n=user",
            b"n,,n=user,r=",
            b"n,,n=us=er,r=a",
            b"n,,n=us=\xc3\xa9,r=a",
            b"n,,n=user=2,r=a",
            b"p=tls-unique,,n=user,r=a",
            b"y,,n=user,r=a",
            b"n,,n=user,r=a,tokenauth=true",
            b"n,b=x,n=user,r=a",
            b"n,,r=a,n=user",
            b"n,,n=user,r=\x07",
            b"\xff\xfe",
        ] {
            let error = ClientFirst::parse(Scram::Sha512, token, None).unwrap_err();
            assert!(
                error
                    .to_string()
                    .starts_with("a SCRAM-SHA-512 token can't be read: "),
                "{error}"
            );
        }
        for token in [
            &b""[..],
            b"c=biws",
            b"c=biws,r=a",
            b"c=biws,r=a,p=!",
            b"r=a,c=biws,p=AA==",
            b"c=?,r=a,p=AA==",
        ] {
            assert!(matches!(
                ClientFinal::parse(Scram::Sha256, token),
                Err(Error::Token { .. })
            ));
        }
    }
}
