"""Validates the TLS options and the credential."""

import re
import ssl
from os import PathLike
from pathlib import Path

import grpc

from ._errors import UsageError

File = str | PathLike[str]


def channel_credentials(ca_file: File, certificate_file: File | None, key_file: File | None) -> grpc.ChannelCredentials:
    # gRPC would accept any bytes here, and fail every handshake later.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        authorities = _read(ca_file)
        context.load_verify_locations(cadata=authorities.decode("ascii", "ignore"))
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read CA certificates in PEM from `{ca_file}`: {error}") from None
    if certificate_file is None and key_file is None:
        return grpc.ssl_channel_credentials(authorities)
    if certificate_file is None or key_file is None:
        raise UsageError("a client certificate needs both `certificate_file` and `key_file`")
    try:
        context.load_cert_chain(certificate_file, key_file, password="")
        return grpc.ssl_channel_credentials(authorities, _read(key_file), _read(certificate_file))
    except (OSError, ValueError) as error:
        message = f"cannot read a certificate and its unencrypted key in PEM from `{certificate_file}` and `{key_file}`"
        raise UsageError(f"{message}: {error}") from None


def bearer(credential: object) -> str:
    """Returns the value of the `authorization` header. Errors never quote the credential."""
    if not isinstance(credential, str) or not re.fullmatch(r"[!-~]+", credential.strip()):
        raise UsageError("the API key or token is not a string, is empty or has invalid characters: copy it again")
    return f"Bearer {credential.strip()}"


def _read(file: File) -> bytes:
    return Path(file).read_bytes().removeprefix(b"\xef\xbb\xbf")
