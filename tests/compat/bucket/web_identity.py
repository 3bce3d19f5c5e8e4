"""`bucket.s3.credentials=web-identity`, with a mock STS and a bucket that accepts only its temporary keys."""

import time
from argparse import Namespace
from pathlib import Path

import life_cycle
from rig import PATIENCE_S, TIERED, Rig, expect
from servers import s3, until
from servers.mock_s3 import MockS3
from servers.sts import ROLE, Sts

FIRST_TOKEN, SECOND_TOKEN = "first.service-account.token", "second.service-account.token"


def expect_no_secret(sts: Sts, text: str) -> None:
    secrets = [secret for grant in list(sts.grants.values()) for secret in (grant.secret, grant.session_token)]
    for secret in [FIRST_TOKEN, SECOND_TOKEN, *secrets]:
        expect(secret not in text, f"a secret is printed: {[line for line in text.splitlines() if secret in line][:1]}")


def check(arguments: Namespace, base: str) -> None:
    sts = Sts(FIRST_TOKEN)
    store = MockS3(sts.refusal)
    token_file = Path(base, "token")
    variables = {
        "AWS_ENDPOINT_URL_STS": f"http://127.0.0.1:{sts.server_port}",
        "AWS_ROLE_ARN": ROLE,
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(token_file),
    }
    settings = [*s3.location(store.port), "bucket.s3.credentials=web-identity"]
    with Rig(arguments.ottla, base, 1, life_cycle.SETTINGS, store=settings, variables=variables) as rig:
        token_file.write_text(FIRST_TOKEN)
        rig.ottla("bucket", "check")
        expect(len(sts.grants) == 1, f"one command has asked for keys {len(sts.grants)} times")

        token_file.write_text(SECOND_TOKEN)
        requests = store.requests.total()
        refused = rig.run("bucket", "check")
        expect(refused.returncode == 1 and "InvalidIdentityToken" in refused.stderr, f"with a refused token: {refused.stderr}")
        expect(store.requests.total() == requests, "a command without keys has sent requests to the bucket")
        expect_no_secret(sts, refused.stderr)

        # The store's clock is ahead: it refuses keys that the broker would use for another hour.
        token_file.write_text(FIRST_TOKEN)
        sts.grants.clear()
        rig.start()
        rig.create("tiered", 1, TIERED)
        until(lambda: any(grant.is_used for grant in list(sts.grants.values())), "the broker uses its keys")
        sts.grants.clear()
        until(lambda: any(grant.is_used for grant in list(sts.grants.values())), "the broker replaces keys that are forgotten")
        sts.lifetime_s = 5
        for grant in list(sts.grants.values()):
            grant.expires_at = 0
            grant.is_used = False

        # The broker outlives its next keys too.
        until(lambda: any(grant.is_used and grant.expires_at < time.time() for grant in list(sts.grants.values())), "keys expire")
        values = rig.write("tiered", 1, range(1000))
        rig.until_evicted("tiered")

        # It outlives its token too, and reads the next one from the file.
        sts.identity_token = SECOND_TOKEN
        until(lambda: "InvalidIdentityToken" in str(rig.status()), "the status names the refusal", PATIENCE_S, pause_s=0.5)
        expect_no_secret(sts, str(rig.status()))
        values += rig.write("tiered", 1, range(1000, 2000))
        token_file.write_text(SECOND_TOKEN)
        rig.until_backed_up("tiered", len(values))

        rig.lose_all_machines()
        rig.restore()
        rig.expect_records("tiered", 1, values)
        expect_no_secret(sts, "\n".join(rig.lines()))
        rig.expect_no_crash()

        # The error about an unreadable answer does not quote the keys in it.
        sts.always_json = True
        expect_no_secret(sts, rig.run("bucket", "check").stderr)
