"""What a model may not read, and what must reach it unchanged. All keys here are made up."""

from __future__ import annotations

import json
from urllib.parse import quote

import pytest

from haloforge.core.masking.given import list_servers_keys
from haloforge.core.masking.mask import Mask, SourceMask

RANDOM = "9f8e7d6c5b4a39281706f5e4d3c2b1a0"
ASSIGNMENTS = [
    'os.environ["SHOP_API_KEY"] = "VALUE"',
    'os.environ.setdefault("SHOP_SECRET", "VALUE")',
    'DB_PASSWORD: str = "VALUE"',
    'password: Annotated[str, Field(min_length=3)] = f"VALUE"',
    'config.set("db", "password", "VALUE")',
    'DB_PASSWORD     = "VALUE"',
    'password: SecretStr = Field(default="VALUE")',
    'SECRET_KEY = (\n    b"VALUE"\n)',
    'user, password = "ada", "VALUE"',
    'requests.get(url, auth=("ada", "VALUE"))',
    'parser.add_argument("--password", default="VALUE")',
    '{"apiKey" : "VALUE"}',
    r'"source": "password = \"VALUE\"\n"',
    "const apiKey = `VALUE`;",
    "ENV['API_TOKEN'] ||= 'VALUE'",
    "define('DB_PASSWORD', 'VALUE');",
    "$config = ['password' => 'VALUE'];",
    'config.setPassword("VALUE");',
    'System.setProperty("db.password", "VALUE");',
    'static const char password[] = "VALUE";',
    '#define API_KEY "VALUE"',
    'api_key <- "VALUE"',
    'var password string = "VALUE"',
    "CREATE USER ada WITH PASSWORD 'VALUE';",
    "CREATE USER ada IDENTIFIED BY 'VALUE';",
    "export SHOP_TOKEN=VALUE",
    "docker run -e PGPASSWORD=VALUE shop",
    "shop --password=VALUE list",
    "curl -u ada:VALUE shop.test",
    "echo ${DB_PASSWORD:-VALUE}",
    '$env:API_KEY = "VALUE"',
    "ENV API_KEY VALUE",
    "API_KEY ?= VALUE",
    "db:\n  password: VALUE  # ours",
    "[db]\npassword    = VALUE",
    "shop.api.key=VALUE",
    "- name: DB_PASSWORD\n  value: VALUE",
    "<password>VALUE</password>",
    '<add key="ApiKey" value="VALUE" />',
    "Server=db;Password=VALUE;Pooling=true",
]


def hide(text, place="README.md"):
    return SourceMask().hide(text, place)


@pytest.mark.parametrize("value", [RANDOM, "hunter2-x9", "swordfish", "mysecretpassword"])
@pytest.mark.parametrize("text", ASSIGNMENTS)
def test_an_assigned_secret_is_hidden_and_nothing_else(text, value):
    assert hide(f"Run:\n\n{text}\n\nDone.".replace("VALUE", value)) == f"Run:\n\n{text}\n\nDone.".replace(
        "VALUE", "[hidden]"
    )


@pytest.mark.parametrize(
    "text",
    [
        *("| `SHOP_API_KEY` | VALUE |", "Our API key for tests is `VALUE`.", 'Client(key="VALUE")', "token: VALUE"),
        *('API_KEYS = {\n  "staging": "VALUE",\n}', "X-Api-Key: VALUE", "Authorization: Bearer VALUE", "/?key=VALUE"),
        *("shop --token VALUE", 'token = "VALUE"\nClient("VALUE")', "(setq shop-secret (decode VALUE))"),
        *("password: |\n  VALUE", '{"Authorization": "Token VALUE"}'),
    ],
)
def test_a_random_value_needs_less_of_a_name_or_a_syntax(text):
    assert hide(text.replace("VALUE", RANDOM)) == text.replace("VALUE", "[hidden]")


@pytest.mark.parametrize("key", ["#k3(x!9$(@z%s&^q1+u8_w7e)r5t-y4bm", "/Madeup0K7MDENG/bPx9fiCY3mAd3uPk3y"])
def test_a_generated_key_is_hidden_even_if_it_looks_like_a_template_or_a_path(key):
    assert hide(f'SECRET_KEY = "{key}"') == 'SECRET_KEY = "[hidden]"'


@pytest.mark.parametrize(
    ("text", "value"),
    [('DB_PASSWORD="VALUE"', "/hunter2"), ("password: VALUE", "my.pass9"), ("mysql -u root -pVALUE shop", "S3cretPw")],
)
def test_a_password_is_hidden_that_resembles_a_path_an_attribute_or_a_flag(text, value):
    assert hide(text.replace("VALUE", value)) == text.replace("VALUE", "[hidden]")


@pytest.mark.parametrize("place", ["README.md", "example.py"])
@pytest.mark.parametrize(
    "text",
    [
        *("mysql -u root -p shop", "password = settings.password", 'password: "/run/secrets/db"'),
        *('rows(sort_key="name")', 'eos_token="</s>"', "token=lexer.next()", 'sort_key = "net_price"', "key=len"),
        *('token = "identifier"', '{"issue_key": "SHOP-1234"}', 'MASK_TOKEN = "[MASK]"', 'label_key = "address_line1"'),
        *("connect(password=given)", "def f(given):\n    password = given", "password: str", "password = None"),
        *('password = input("Password: ") + "!"', 'api_key = os.environ["SHOP_API_KEY"]', 'api_key="YOUR_API_KEY"'),
        *("export API_KEY=$(cat key)", "API_KEY=<your key>", "- password: `str`", "The password is checked first."),
        *("Bearer authentication", "ssh://git@shop.test/a", "postgres://ada:${PASSWORD}@db", "hf_hub_download"),
        *(f'connect(password=given, checksum="{RANDOM}")', f'next_page_token = "{RANDOM}"', "max_tokens=100000"),
        *('text.startswith("-----BEGIN PRIVATE KEY-----")', "/search?key=value&code=de", "self.password = password"),
        *(
            'def f(password: str = "", encoding: str = "utf-8"): ...',
            'secret_key: "Optional[str]"',
            "SIGN_KEY = 0x0004",
            "cost_per_token=1e-06",
            "tokens = {'commentsandwhitespace': []}",
            "From `api_key` or `api_key_file`.",
        ),
    ],
)
def test_ordinary_code_and_prose_stay(text, place):
    assert hide(text, place) == text


@pytest.mark.parametrize(
    "key", ["sk-madeup0123456789", "ghp_madeupmadeup", "AKIAMADEUP0000000000", "eyJmadeupmadeup.madeup.madeup"]
)
def test_a_result_loses_the_known_formats(key):
    assert Mask({}).hide(f'{{"note": "{key}"}}', "a result") == '{"note": "[hidden]"}'


def test_a_result_loses_a_private_key_and_a_login():
    pem = "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----"
    hidden = Mask({}).hide([pem.format(RANDOM * 2), "postgres://ada:p@ss@db/shop"], "a result")
    assert hidden == [pem.format("[hidden]"), "postgres://[hidden]@db/shop"]


def test_no_name_makes_a_part_of_a_result_a_secret(monkeypatch):
    monkeypatch.setenv("OTHER_API_KEY", "SHOP-123456")
    result = json.dumps({"issue_key": "SHOP-123456", "nextPageToken": RANDOM, "token": RANDOM, "password": "expired"})
    assert Mask({}).hide(result, "a result") == result


@pytest.mark.parametrize(
    ("named", "words"),
    [
        ({"SHOP_KEY": "made/up+word"}, []),
        ({"Authorization": "Bearer made/up+word"}, []),
        ({"DSN": "Server=db;Password=made/up+word;"}, []),
        ({}, ["--token", "made/up+word"]),
        ({}, ["--api-key=made/up+word"]),
        ({}, ["--header", "Authorization: Bearer made/up+word"]),
        ({}, ["postgres://ada:made%2Fup%2Bword@db/shop"]),
        ({}, ["https://shop.test/mcp?token=made%2Fup%2Bword"]),
    ],
)
def test_a_result_loses_the_key_that_its_server_was_given(named, words):
    mask = Mask(list_servers_keys(named, words))
    assert mask.hide(["(made/up+word)", quote("made/up+word", "")], "a result") == ["([hidden])", "[hidden]"]


def test_a_servers_other_settings_are_no_keys():
    named = {"JIRA_PROJECT_KEY": "SHOPFRONT", "DATABASE_ID": RANDOM, "TOKENIZER": "cl100k_base", "USER": "ada.byron"}
    assert list_servers_keys(named, ["-y", "@shop/server", "--commit", RANDOM, "https://shop.test/mcp"]) == {}


def test_what_was_hidden_is_listed_once_and_by_its_name(caplog):
    mask = SourceMask()
    for _ in range(2):
        mask.hide(f'SHOP_API_KEY = "{RANDOM}"\nuse ghp_madeupmadeup\nsort_key="name"', "README.md")
    assert caplog.messages == ["hidden in README.md: SHOP_API_KEY, a key that begins with ghp_"]
