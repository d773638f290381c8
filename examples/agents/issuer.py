"""Replaces an identity provider in docs/integrate/agents.md: writes keys and tokens into the current folder."""

import json
import time
from pathlib import Path

from joserfc import jwt
from joserfc.jwk import RSAKey


def token(key: RSAKey, user: str, audience: str, agent: str | None = None) -> str:
    """Returns the user's own token, or one that is delegated to an agent. It is valid for an hour."""
    now = int(time.time())
    claims = {"iss": "https://login.example.org", "aud": audience, "sub": user, "iat": now, "exp": now + 3600}
    claims["client_id"] = agent or "portcullis"
    if agent:
        claims["act"] = {"sub": agent}
    return jwt.encode({"alg": "RS256", "kid": "demo"}, claims, key)


def main() -> None:
    key = RSAKey.generate_key(2048, {"kid": "demo"})
    files = {
        "issuer.key": key.as_pem(private=True).decode(),
        "issuer.pem": key.as_pem(private=False).decode(),
        "issuer.json": json.dumps({"keys": [key.as_dict(private=False)]}),
        "alice.jwt": token(key, "alice", "portcullis"),
        "coder-at-api.jwt": token(key, "alice", "portcullis", "coder"),
        "coder-for-alice.jwt": token(key, "alice", "tools", "coder"),
        "coder-for-bob.jwt": token(key, "bob", "tools", "coder"),
    }
    for name, text in files.items():
        Path(name).touch(0o600)
        Path(name).write_text(text)


if __name__ == "__main__":
    main()
