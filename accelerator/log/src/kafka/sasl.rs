//! `SaslHandshake` and `SaslAuthenticate`: SCRAM-SHA-512 (RFC 5802) for passwords, PLAIN (RFC 4616) for tokens.

use base64::prelude::{BASE64_STANDARD, Engine};
use hmac_sha512::{HMAC, Hash};

use super::{Broker, Call, Reply, Session};
use crate::access::{User, Users};
use crate::wire::{Reader, Writer};
use crate::{Code, Result, now_ms, random_id};

const SCRAM: &str = "SCRAM-SHA-512";
const PLAIN: &str = "PLAIN";

#[derive(Clone)]
pub(super) enum Login {
    Anonymous,
    /// After a handshake of version 0, tokens are sent bare instead of in requests.
    Exchanging {
        step: Step,
        is_bare: bool,
    },
    Password {
        name: String,
        stored_key: [u8; 64],
    },
    Token {
        name: String,
        digest: [u8; 32],
    },
    Rejected,
}

#[derive(Clone)]
pub(super) enum Step {
    Plain,
    ScramFirst,
    ScramFinal(Challenge),
}

#[derive(Clone)]
pub(super) struct Challenge {
    name: String,
    channel_binding: String,
    nonce: String,
    transcript: String,
}

impl Login {
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Password { name, .. }
            | Self::Token { name, .. }
            | Self::Exchanging { step: Step::ScramFinal(Challenge { name, .. }), .. } => name,
            _ => "",
        }
    }

    /// The user, as long as the password or token of the login is theirs.
    pub(super) fn user<'a>(&self, users: &'a Users) -> Option<&'a User> {
        users.get(self.name()).filter(|user| match self {
            // Both sides are hashes, so the time that the comparison takes reveals no secret.
            Self::Password { stored_key, .. } => {
                user.verifier.as_ref().is_some_and(|verifier| verifier.stored_key == *stored_key)
            }
            Self::Token { digest, .. } => user.tokens.get(digest).is_some_and(|expiry_ms| now_ms() < *expiry_ms),
            _ => false,
        })
    }

    pub(super) fn expects_bare_token(&self) -> bool {
        matches!(self, Self::Exchanging { is_bare: true, .. })
    }
}

pub(super) fn handshake(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (result, login) = match r.string()? {
        _ if call.users.is_none() || !matches!(call.session.login, Login::Anonymous) => {
            (Err(Code::IllegalSaslState.into()), Login::Rejected)
        }
        SCRAM => (Ok(()), Login::Exchanging { step: Step::ScramFirst, is_bare: v == 0 }),
        PLAIN => (Ok(()), Login::Exchanging { step: Step::Plain, is_bare: v == 0 }),
        _ => (Err(Code::UnsupportedSaslMechanism.into()), Login::Rejected),
    };
    call.session.login = login;
    w.error_code(&result).structs([SCRAM, PLAIN], Writer::string).reply()
}

pub(super) fn authenticate(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (answer, unlimited_lifetime) = (exchange(call.broker, call.session, r.bytes()?), 0);
    w.error_code(&answer).error_message(&answer).bytes(answer.unwrap_or_default().as_bytes());
    w.when(v >= 1, |w| w.i64(unlimited_lifetime)).reply()
}

pub(super) fn bare_token(broker: &Broker, session: &mut Session, token: &[u8]) -> Option<Reply> {
    let answer = exchange(broker, session, token).ok()?;
    Some(Reply::Ready(vec![Writer::encode(|w| w.bytes(answer.as_bytes())).into()]))
}

fn exchange(broker: &Broker, session: &mut Session, token: &[u8]) -> Result<String> {
    let before = std::mem::replace(&mut session.login, Login::Rejected);
    let (Login::Exchanging { step, is_bare }, Some(users)) = (&before, broker.users.load_full()) else {
        return Err(Code::IllegalSaslState.into());
    };
    let next = str::from_utf8(token).ok().and_then(|token| match step {
        Step::Plain => Some((plain(token)?, String::new())),
        Step::ScramFirst => {
            let (challenge, answer) = scram_first(token, &users, broker.secret)?;
            Some((Login::Exchanging { step: Step::ScramFinal(challenge), is_bare: *is_bare }, answer))
        }
        Step::ScramFinal(challenge) => scram_final(token, &users, challenge),
    });
    let name = next.as_ref().map_or(&before, |(login, _)| login).name();
    // An unknown name may be a mistyped password.
    let (who, monitor) = (
        format!("{} from {}", if users.contains_key(name) { name } else { "an unknown user" }, session.peer.ip()),
        broker.log.monitor(),
    );
    let is_complete = !matches!(step, Step::ScramFirst);
    let Some((login, answer)) = next.filter(|(login, _)| !is_complete || login.user(&users).is_some()) else {
        monitor.logins_failed.add(1);
        monitor.report("login_failed", who);
        return Err(Code::SaslAuthenticationFailed
            .because("invalid credentials: use SCRAM-SHA-512 with a password, or PLAIN with a token"));
    };
    if is_complete {
        monitor.report("login_succeeded", who);
    }
    session.login = login;
    Ok(answer)
}

fn plain(message: &str) -> Option<Login> {
    let [acts_as, name, token] = message.split('\0').collect::<Vec<_>>().try_into().ok()?;
    (acts_as.is_empty() || acts_as == name)
        .then(|| Login::Token { name: name.into(), digest: hmac_sha256::Hash::hash(token.as_bytes()) })
}

fn scram_first(message: &str, users: &Users, secret: u128) -> Option<(Challenge, String)> {
    let [binding, acts_as, bare] = message.splitn(3, ',').collect::<Vec<_>>().try_into().ok()?;
    let mut fields = bare.split(',');
    let (name, client_nonce) = (fields.next()?.strip_prefix("n=")?, fields.next()?.strip_prefix("r=")?);
    if !matches!(binding, "n" | "y") || !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(name) {
        return None;
    }
    let name = name.replace("=2C", ",").replace("=3D", "=");
    // An unknown user gets a stable, plausible challenge, so that names cannot be probed.
    let model = users.values().find_map(|user| user.verifier.as_ref())?;
    let decoy = HMAC::mac(&name, secret.to_ne_bytes());
    let (salt, iterations) = match users.get(&name).and_then(|user| user.verifier.as_ref()) {
        Some(verifier) => (&*verifier.salt, verifier.iterations),
        None => (&decoy[..model.salt.len().min(decoy.len())], model.iterations),
    };
    let nonce = format!("{client_nonce}{:032x}", random_id().ok()?);
    let answer = format!("r={nonce},s={},i={iterations}", BASE64_STANDARD.encode(salt));
    let channel_binding = BASE64_STANDARD.encode(format!("{binding},{acts_as},"));
    Some((Challenge { name, channel_binding, nonce, transcript: format!("{bare},{answer}") }, answer))
}

/// Returns the login that the proof implies. It is valid only if its stored key is the user's.
fn scram_final(message: &str, users: &Users, challenge: &Challenge) -> Option<(Login, String)> {
    let (signed, proof) = message.rsplit_once(",p=")?;
    let mut fields = signed.split(',');
    // Before 2.6.1, librdkafka repeats its own nonce in front of the combined one.
    if fields.next()?.strip_prefix("c=")? != challenge.channel_binding
        || !fields.next()?.strip_prefix("r=")?.ends_with(&challenge.nonce)
    {
        return None;
    }
    let (verifier, transcript) =
        (users.get(&challenge.name)?.verifier.as_ref()?, format!("{},{signed}", challenge.transcript));
    let proof: [u8; 64] = BASE64_STANDARD.decode(proof).ok()?.try_into().ok()?;
    let signature = HMAC::mac(&transcript, verifier.stored_key);
    let client_key: [u8; 64] = std::array::from_fn(|index| proof[index] ^ signature[index]);
    let answer = format!("v={}", BASE64_STANDARD.encode(HMAC::mac(&transcript, verifier.server_key)));
    Some((Login::Password { name: challenge.name.clone(), stored_key: Hash::hash(client_key) }, answer))
}
