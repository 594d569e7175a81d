"""Which values of a project count as keys, and what stands in for them. All keys here are made up."""

from __future__ import annotations

import stat

import pytest

from haloforge.judge.kinds.project.keys import StandIns
from haloforge.judge.tasks.prompts import parse_task

RANDOM = "9f8e7d6c5b4a39281706f5e4d3c2b1a0"
PEM_LINE = "TWFkZSB1cCBmb3IgYSB0ZXN0IG9ubHk5" * 2


def hide(texts):
    files = {path: (stat.S_IFREG, text.encode()) for path, text in texts.items()}
    return {path: content.decode() for path, (_, content) in StandIns(files).replace_in_files(files).items()}


@pytest.mark.parametrize(
    ("path", "code", "key"),
    [
        ("a.py", 'CLIENT = Client("KEY_HERE")', "sk-madeup0123456789abcdef"),
        ("a.py", "# the old one was KEY_HERE", "ghp_madeup0123456789abcdef"),
        ("a.py", "DB_PASSWORD = 'KEY_HERE'", "hunter2"),
        ("a.py", 'DB_PASSWORD: Final[str] = (\n    """KEY_HERE"""\n)', "correct horse battery"),
        ("a.py", 'def connect(host, password: str = "KEY_HERE"): ...', "swordfish"),
        ("a.py", 'key = os.environ.get("SHOP_API_KEY", "KEY_HERE")', "made-up-value"),
        ("a.py", 'key = os.getenv("SHOP_SECRET") or "KEY_HERE"', "made-up-value"),
        ("a.py", 'if user.password == "KEY_HERE": ...', "Tr0ub4dor&3"),
        ("a.py", 'URL = "postgres://shop:KEY_HERE@db/shop"', "swordfish"),
        ("a.py", 'DSN = "host=db password=KEY_HERE dbname=shop"', "hunter2"),
        ("a.py", 'API_KEYS = [\n    "KEY_HERE",\n]', RANDOM),
        ("a.py", 'API_KEY = "pk" + "KEY_HERE"', RANDOM),
        ("a.js", 'case "prod": password = "KEY_HERE";', "swordfish"),
        ("a.go", "// The admin's password is KEY_HERE for now", "hunter2"),
        ("a.py", 'HEADERS = {"X-Api-Key": "KEY_HERE"}', "made-up-value"),
        ("a.py", 'PEM = "-----BEGIN RSA PRIVATE KEY-----\\nKEY_HERE\\n-----END RSA PRIVATE KEY-----"', PEM_LINE),
        ("a.rs", 'pub const DB_PASSWORD: &\'static str = r#"KEY_HERE"#;', "hunter2"),
        ("a.rs", 'static SIGNING_KEY: [u8; 8] = *b"KEY_HERE";', "made-up1"),
        ("a.rs", 'Config { api_key: String::from("KEY_HERE") }', "made-up-value"),
        ("a.rs", 'env::var("API_TOKEN").unwrap_or_else(|_| "KEY_HERE".into())', "made-up-value"),
        ("a.go", "const dbPassword string = `KEY_HERE`", "hunter2"),
        ("a.go", 'jwtSecret := []byte("KEY_HERE")', "made-up-value"),
        ("a.go", 'const APIKey = "KEY_HERE"', "made-up-value"),
        ("a.js", "const token = process.env.TOKEN || 'KEY_HERE';", RANDOM),
        ("a.ts", "private readonly clientSecret: string = `KEY_HERE`;", "made-up-value"),
        ("conf.yaml", "db:\n  password: KEY_HERE  # ours\n", "swordfish"),
        (".env", "SMTP_PASS=KEY_HERE\r\n", "swordfish"),
    ],
)
def test_a_key_is_replaced_everywhere_by_one_stand_in_of_its_length(path, code, key):
    hidden = hide({path: code.replace("KEY_HERE", key), "tests/test_a.py": f"'{key}'"})
    stand_in = hidden["tests/test_a.py"].strip("'")
    assert hidden[path] == code.replace("KEY_HERE", stand_in)
    assert len(stand_in) == len(key)
    assert {character for character in stand_in if character.isalnum()} <= set("aA01")


@pytest.mark.parametrize(
    "code",
    [
        'token = "identifier"',
        'EOS_TOKEN = "<|endoftext|>"',
        'rows.sort(sort_key="created_at", key="x509Certificate")',
        'password = input("Password: ")',
        'api_key = os.environ["SHOP_API_KEY"]',
        'api_key = settings.get("payments")',
        'PASSWORD_FIELD = "user_pw"',
        'RESET_PASSWORD = "resetPassword"',
        'WRONG_PASSWORD = "The password is wrong"',
        'FIELDS = ["password", "username"]',
        'SCHEMA = {"password": "string", "registry-auth-token": "^5.0.1"}',
        'private_key = "keys/server.pem"',
        'URL = f"postgres://{user}:{password}@db"',
        'header = "Bearer " + token',
        'text.startswith("-----BEGIN PRIVATE KEY-----")',
        "connect(host=host, password=password2)",
        f'CHECKSUM = "{RANDOM}"',
    ],
)
def test_code_without_a_key_is_left_alone(code):
    assert hide({"a.py": code}) == {"a.py": code}


def test_a_password_that_is_also_a_name_is_replaced_only_as_a_value():
    hidden = hide({"a.py": 'import postgres\nPASSWORD = "postgres"\nSECRET = "postgrez"\npostgres.connect()'})
    assert hidden["a.py"] == 'import postgres\nPASSWORD = "aaaaaaa1"\nSECRET = "aaaaaaa2"\npostgres.connect()'


def test_a_key_file_of_the_tests_stays_valid():
    pem = f"-----BEGIN PRIVATE KEY-----\n{PEM_LINE}\n-----END PRIVATE KEY-----\n"
    assert hide({"tests/client.pem": pem}) == {"tests/client.pem": pem}
    assert PEM_LINE not in hide({"deploy/server.pem": pem})["deploy/server.pem"]


def test_a_row_that_holds_its_project_is_read_with_stand_ins_and_a_users_own_row_is_not():
    code = 'PASSWORD = "hunter2"\n'
    row = {"files": {"a.py": code}, "code_path": "a.py", "cmd": "pytest", "tests_kind": "files", "source": "shop"}
    mined = parse_task(row | {"prompt": f"The function `f` has lost its body. Write it.\n\n{code}", "reference": code})
    assert "hunter2" not in repr(mined)
    assert mined.files["a.py"] == mined.reference
    assert parse_task(row | {"prompt": code}).text == code
