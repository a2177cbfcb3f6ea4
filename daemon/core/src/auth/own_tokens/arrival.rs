//! Turns a person who comes back from the provider into a sign-in in the ledger, and a code.

use super::{
    Endpoint,
    shared_token::shares_token,
    sign_ins::{Name, SignInRecord, SignIns, VERSION},
    subjects::HeldTokens,
    trips::Pending,
};
use crate::auth::{
    identity::{AccessToken, Arrival, Returned, Sighting},
    oauth::{random_text, scope_of_refresh},
};
use daemon_base::{
    clock,
    sign_in::SignInError,
    view::{Hidden, Identity, View},
};
use proto::{
    identity::{Claims, quoted},
    oauth::{Authorization, ClientList, Rotation},
};
use std::sync::Arc;

/// How long a code works. The person may connect accounts before it goes to the client.
const CODE_MS: u64 = 600_000;
/// The longest life of an access token, and the shortest.
const ACCESS_S_MAX: u64 = 3_600;
const ACCESS_S_MIN: u64 = 1;
/// Most bytes of a token's claims. The token then fits into the 8 KiB that nginx takes for a header.
const CLAIMS_BYTES_MAX: usize = 4_500;

/// A sign-in whose code can go to its client.
pub struct Granted {
    /// The person as their access token will show them.
    pub identity: Arc<Identity>,
    /// The claim `client_id` of that token.
    pub client: String,
    /// The client's redirect URI, with the code.
    pub link: String,
}

/// The claims of a person as they hold for one client's sign-in.
pub(super) fn client_claims(identity: &Identity, asked: &Authorization, scope: &str) -> Claims {
    let mut claims = identity.claims().of_person();
    claims.set("aud", &asked.resource);
    claims.set("scope", scope);
    claims.set("client_id", ClientList::claim(&asked.back.redirect_uri));
    claims
}

/// Those claims in an access token. `None`: they are too many, even with most of them withheld.
pub(super) fn token_claims(claims: Claims, view: &View, recorded_ms: u64) -> Option<Claims> {
    let needed = ["iss", "sub", "aud", "scope", "client_id", "email_verified"];
    claims.for_token(CLAIMS_BYTES_MAX, &needed, view, recorded_ms)
}

/// The gateway's token lasts as long as the provider's, so that the provider's operator decides how
/// soon a change takes effect. One that cannot be renewed lasts as long as it may.
pub(super) fn life_ms(of_provider_s: Option<u64>, can_be_renewed: bool) -> u64 {
    let life_s = of_provider_s
        .filter(|_| can_be_renewed)
        .unwrap_or(ACCESS_S_MAX);
    life_s.clamp(ACCESS_S_MIN, ACCESS_S_MAX) * 1_000
}

impl Endpoint<'_> {
    /// A provider that keeps one refresh token for a person has replaced it by now, so their other
    /// sign-ins need the new one even if this sign-in fails.
    pub(in crate::auth) async fn note_token(self, returned: &Returned) {
        let refresh = returned
            .issued
            .refresh
            .as_ref()
            .filter(|_| shares_token(self.issuer));
        let Some(refresh) = refresh else { return };
        let person = self
            .node
            .identities
            .person_in(self.issuer, &returned.issued)
            .await;
        if let Some((person, sign_ins)) = person.zip(self.node.sign_ins(&self.view.auth).ok())
            && let Err(why) = sign_ins
                .replace_shared(Name::new(&person, [0; 16]), refresh)
                .await
        {
            self.node.log("a person's other sign-ins may end", &why);
        }
    }

    pub(in crate::auth) async fn grant(self, arrival: &Arrival) -> Result<Granted, SignInError> {
        let pending = Pending::read(&arrival.carried)?;
        let asked_scope = self.asked_scope(&pending).await?;
        let Pending {
            client,
            client_name,
            scope,
            asked,
            ..
        } = pending;
        let issued = &arrival.issued;
        let scope = issued.scope.clone().unwrap_or(scope);
        let now_ms = self.node.now_ms();
        let mut access = AccessToken {
            claims: client_claims(&arrival.identity, &asked, &scope),
            expires_ms: now_ms + CODE_MS,
            sign_in: Some(arrival.identity.sign_in.clone()),
        };
        let identity = access.identity(self.issuer, Default::default());
        self.check_access(&identity).map_err(SignInError::Refused)?;
        let too_many =
            || SignInError::Refused("your account has too many claims for a token".into());
        access.claims =
            token_claims(access.claims, self.view, arrival.recorded_ms).ok_or_else(too_many)?;
        let identity = Arc::new(identity);
        let directory = &self.node.identities.directory;
        // A grant that asks for a client matches only now.
        directory
            .write(Sighting::of_sign_in(
                self.view,
                &identity,
                identity.sign_in.began_ms,
            ))
            .await;
        if issued.refresh.is_none() {
            let why = "people must sign in every hour. Allow the gateway's client the grant type `refresh_token` and the scope `offline_access`";
            self.node.log("the provider gives no refresh token", why);
        }
        let record = SignInRecord {
            version: VERSION,
            seed: Hidden(random_text()),
            client,
            client_name,
            rotation: Rotation {
                expires_ms: now_ms + CODE_MS,
                ..Rotation::default()
            },
            life_ms: life_ms(issued.life_s, issued.refresh.is_some()),
            refresh: issued.refresh.clone(),
            refresh_scope: scope_of_refresh(&asked_scope, issued.scope.as_deref()),
            challenge: None,
            access_key: String::new(),
            access,
            sources: arrival.sources.clone(),
            held: HeldTokens::default().after(issued, self.view),
            asked,
        };
        let id = u64::from_str_radix(identity.sign_in.id.as_deref().unwrap_or_default(), 16);
        let number = u128::from(id.unwrap_or_default()) << 64
            | u128::from(u64::from_be_bytes(clock::random()));
        let name = Name::new(&identity.key, number.to_be_bytes());
        let sign_ins = self
            .node
            .sign_ins(&self.view.auth)
            .map_err(SignInError::Ledger)?;
        self.store(&sign_ins, name, &record)
            .await
            .map_err(SignInError::Ledger)?;
        if shares_token(self.issuer) {
            let shared = sign_ins.share(name, &record, now_ms).await;
            shared.map_err(SignInError::Ledger)?;
        }
        let code = record.ticket(name, 0).to_string();
        Ok(Granted {
            identity,
            client: ClientList::claim(&record.asked.back.redirect_uri).to_owned(),
            link: record.asked.back.link(&self.visit.base, &[("code", &code)]),
        })
    }

    /// Stores a new sign-in, and ends those for which its person then has no room.
    pub(super) async fn store(
        self,
        sign_ins: &SignIns<'_>,
        name: Name,
        record: &SignInRecord,
    ) -> Result<(), String> {
        for oldest in sign_ins.create(name, record).await? {
            let id = oldest.id();
            if let Err(why) = self
                .node
                .end(self.view, &name.person(), Some(&id), "gateway")
                .await
            {
                self.node
                    .log("a person's oldest sign-in cannot be ended", &why);
            }
            // An end leaves a record alone that no key opens.
            sign_ins.delete(oldest).await?;
        }
        Ok(())
    }

    /// A token that opens nothing would leave its person with a bare 403 in their client. Anybody
    /// can have an account at a public provider, so this also keeps strangers out of the ledger.
    pub(super) fn check_access(self, identity: &Identity) -> Result<(), String> {
        let who = identity.names.long(&identity.subject);
        let claims = identity.claims();
        let issuer = self.view.auth.issuer(&identity.issuer);
        let mut needed = issuer.into_iter().flat_map(|issuer| &issuer.scopes);
        if let Some(scope) = needed.find(|scope| !claims.has_scope(scope)) {
            return Err(format!(
                "the provider has not granted {who} the scope {}, which `auth.scopes` asks for",
                quoted(scope)
            ));
        }
        if self.view.is_revoked(identity) {
            return Err(format!("the access of {who} to this gateway is revoked"));
        }
        let grants = self.view.grants_for(identity, clock::now().unix_ms);
        if grants.iter().any(|grant| !grant.terms.restricts) {
            return Ok(());
        }
        let asked = self.view.grants_of_people().flat_map(|grant| &grant.who);
        let mut asked = asked.flat_map(|who| who.claims());
        let absent = asked.find(|claim| claims.get(claim).is_none());
        let hint =
            absent.map(|claim| format!(" The sign-in has brought no claim {}.", quoted(claim)));
        Err(format!(
            "{who} has no access to any server of this gateway. Ask its operator for access.{}",
            hint.unwrap_or_default()
        ))
    }
}
