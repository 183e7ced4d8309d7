"""A transform gives what a real jq 1.8 gives, or an error where that has one."""

import base64
import json
import os
import random
import shutil
import subprocess

import pytest
from jq_programs import payload, program
from servers.received import unavailable
from source import new_api

from support.cluster import LONG

CASES = 100_000 if LONG else 5_000
PROGRAMS, PAYLOADS = 10, 10
# A string times a Unix time takes gigabytes in jq too, which is beyond a transform's limit.
JQ_MEMORY = 64 << 20
# The documented results where jq has an error. All else that these functions return is still jq's.
LENIENT = """
def is_text: type == "string";
def jq_tonumber: tonumber; def tonumber: if is_text then trim end | jq_tonumber;
def jq_toboolean: toboolean; def toboolean: if is_text then trim end | jq_toboolean;
def jq_ltrimstr($s): ltrimstr($s); def ltrimstr($s): if is_text and ($s | is_text) then jq_ltrimstr($s) end;
def jq_rtrimstr($s): rtrimstr($s); def rtrimstr($s): if is_text and ($s | is_text) then jq_rtrimstr($s) end;
def jq_join($s): join($s); def join($s): map((arrays, objects | tojson) // .) | jq_join($s);
def jq_from_entries: from_entries;
def from_entries: map(([.] | jq_from_entries?) // {(first((.key, .name | values), null) | tostring): .value})
  | add // {};
def with_entries(f): to_entries | map(f) | from_entries;
"""
TEXTS = json.dumps(["pump-7.a", "Küche-Süd-3", "a b", "x" * 256, "é" * 255, "A-bc-d\n"])
# Each differed in a release, or the generated programs avoid it.
KNOWN = [
    ('[.[] | try tonumber catch "no"]', '["-05.3", "", "#N/A", "1 013", "2024-01-05", "192.168.1.17", "21,5", "1e3", " 1"]'),
    ('split(",") | map(tonumber)', '"21.5,,1013"'), ("fromjson", '"1 2"'),
    (r'"m v=1 \(. * 1000)"', "1554424254.927"), (". * 1.8 + 32 | tostring, ([.] | @csv, join(\"\"))", "20"),
    ("., . + 0, -., abs", "1.50e-7"), ("[.[] * 1.5]", "[1e17, 1e-5, 1e308, 0.0002]"),
    ("del(.id) | [.[]] | @csv", '{"id":1,"a":2,"b":3,"c":4}'), (".a |= empty", '{"a":1,"b":2,"c":3}'),
    (r'capture("(?<room>\\w+)/temp").room', '"Küche/temp"'), (r'scan("(-)?(\\d+)")', '"12"'),
    (r'capture("(?:(?<t>T\\d+)|(?<h>H\\d+)|,)+")', '"H40,T21"'), (r'[scan("(?<=-)\\p{L}+")]', '"a-été"'),
    (r'test("^\\d+$")', r'"12\n"'), (r'[scan("[a&&b[]+")]', '"x&[a"'), ('select(contains("alarm"))', '["alarm"]'),
    (".[] as [$a] ?// $a | $a", "[[1], 2]"), (". * .5", "3"), ("@base64d", '"QUI"'),
    (".a = .b // 1", "{}"), (". * 3 % 4", "3"), ("[(1, 2) + (10, 20)]", "0"), (r'["\(1, 2)\(3, 4)"]', "0"),
    ("{a: .a, b: .[]?}", '"text"'), ("reduce .[] as $x (0; select($x > 1) + $x)", "[1, 2]"),
    ("[foreach .[] as $x (0; . + $x, . * 10)]", "[1, 2]"), ("def f($length): length; f(7)", "[]"),
    ('todate, strftime("%c"), (gmtime | mktime)', "1554424254.927"), (r'"x" * 0, ([range(0; 3; 0)] | length)', "0"),
    ('gsub("[^[:print:]]"; ""), gsub("[[:^alpha:]]"; ""), gsub("[[:punct:]]"; "")', r'"Küche\t21° «a»"'),
    (r'gsub("\\W"; "_"), [scan("[\\w-.]+")], test("g{,2}")', '"µg/m³ a-b.c"'),
    ("[.[] | type]", "[NaN, nan, 007, +5, Infinity]"), ("-(fromdate)", '"1970-01-01T00:00:00Z"'),
    ("[.[] | -., -(. * 1)]", "[0, 0.0]"),
    (r'map(test("^[\\w.-]{1,255}$"), test("^[[:alnum:]]{1,255}$"), test("\\w{1,100}-\\w{1,100}-\\w{1,100}"))', TEXTS),
    (r'map([match("(\\p{L}{1,900})-(?<b>[^\\W\\d]{2,900})"; "gi").captures[].string], test("^(\\w+\\.?){1,300}$"))', TEXTS),
    ('nan | [try todate catch "no", try gmtime catch "no", try strftime("%Y") catch "no"]', "0"),
    ('[gsub("(?<x>[ab])"; .x, "-", (select(.x == "b") | "+"))], [sub("a"; empty)], [gsub("a"; null)]', '"cabd"'),
    ("reduce (1, 2) as $n (.; .a += [$n] | .b[1:] += [$n] | .c.d |= empty), ((.b, .b[0]) |= empty)", '{"a":[],"b":[1,2]}'),
    ("[fromstream(tostream, [[], 1], (1 | truncate_stream([[0, 0], 2], [[0, 0]], [[0]])))]", '{"a":[1,{}]}'),
]


@pytest.fixture(scope="module")
def jq():
    found = shutil.which("jq")
    if not found or not subprocess.check_output([found, "--version"], text=True).startswith("jq-1.8"):
        unavailable("jq 1.8 is not on the PATH")
    return found


def differences(jq, broker, programs, payloads):
    """Runs each program on each payload. Results are compared as text, so the digits and the order of keys count."""
    outcomes = ", ".join(f'([try (({one}) | [.]) catch "error"] | tojson)' for one in programs)
    combined, text = f"[.[] | [{outcomes}]]", f"[{','.join(payloads)}]".encode()
    command = ["prlimit", f"--as={JQ_MEMORY}", jq, LENIENT + combined]
    done = subprocess.run(command, input=text, capture_output=True, check=False)
    if done.returncode and b"cannot allocate memory" in done.stderr:
        raise MemoryError(programs)
    done.check_returncode()
    expected = json.loads(done.stdout)
    request = {"brokerId": broker.id, "topic": "t", "transform": f".payload |= {combined}"}
    request["payload"] = base64.b64encode(text).decode()
    response = new_api(broker.cluster).good("POST", "/mainstay/v1/integrations:tryTransform", request)
    assert not response.get("error"), programs
    found = json.loads(base64.b64decode(response["results"][0]["payload"]))
    return [
        {"program": one, "payload": given, "jq": theirs, "transform": ours}
        for given, *rows in zip(payloads, expected, found, strict=True)
        for one, theirs, ours in zip(programs, *rows, strict=True) if theirs != ours
    ]


@pytest.mark.parametrize(("known", "given"), KNOWN)
def test_a_known_difference_is_gone(jq, broker, known, given):
    assert differences(jq, broker, [known], [given]) == []


def test_generated_programs(jq, broker):
    """The short form has a fixed seed, so that a difference in a rare corner fails no unrelated change."""
    seed = int(os.environ.get("MAINSTAY_SEED", random.randrange(2**32) if LONG else 1))
    print(f"MAINSTAY_SEED={seed}")
    rng, found, compared, too_large = random.Random(seed), [], 0, 0
    while compared < CASES:
        try:
            found += differences(jq, broker, [program(rng) for _ in range(PROGRAMS)], [payload(rng) for _ in range(PAYLOADS)])
            compared += PROGRAMS * PAYLOADS
        except MemoryError:
            too_large += 1
            assert too_large < 10
    assert not found, json.dumps(list({one["program"]: one for one in found}.values())[:10], indent=1, ensure_ascii=False)


@pytest.mark.parametrize(("extension", "result"), [
    ("[9007199254740993 + 0, 18446744073709551615 % 10, 1700000000 * 1e9]", "[9007199254740993,5,1700000000000000000]"),
    ('"2026-01-01T01:00:00.5+01:00" | fromdate', "1767225600.5"),
    (r'"21.5, 40\r\n" | split(",") | map(tonumber)', "[21.5,40]"),
    (r'[("", " ", "1 2" | try tonumber catch "refused"), ("true\n" | toboolean)]', '["refused","refused","refused",true]'),
    ('[null, 5, "ab"] | map(ltrimstr("a") | rtrimstr("a") | trimstr(1))', '[null,5,"b"]'),
    ('[{k: "a", name: "n", v: 1}, {K: "b", value: false}, {key: 7, v: 2}] | from_entries', '{"a":1,"b":false,"7":2}'),
    ('["a"] | with_entries(.)', '{"0":"a"}'),
    ('[1, null, [2]] | join(",")', '"1,,[2]"'),
    ("5 | [reduce . as $v (1, 2; . + $v)]", "[6,7]"),
    ('[1767225600, 1767225600.25, 1767225600001] | map(torfc3339[17:])', '["00.000000Z","00.250000Z","00.001000Z"]'),
    ('"2200-01-01T00:00:00Z" | torfc3339', '"2200-01-01T00:00:00.000000Z"'),
    ('"1969-12-31T23:59:59Z" | torfc3339', '"1969-12-31T23:59:59.000000Z"'),
    ('influx_line("m"; {}; 1; "2200-01-01T00:00:00Z")', '"m value=1 7258118400000000000"'),
    ('"ab" | test("^.{1,20000}$")', "true"),
    ('"B+g=" | @base64d | [(tobytes | .[1], length), @base64, try explode catch "refused"]', '[232,2,"B+g=","refused"]'),
])
def test_the_documented_extensions(broker, extension, result):
    request = {"brokerId": broker.id, "topic": "t", "transform": f"{{payload: ({extension} | tojson)}}"}
    (found,) = new_api(broker.cluster).good("POST", "/mainstay/v1/integrations:tryTransform", request)["results"]
    assert base64.b64decode(found["payload"]).decode() == result


@pytest.mark.parametrize(("large", "length"), [
    (f"[{','.join(map(str, range(10_000, 12_600)))}]", 2_600), ('[range(100000)] | join(",")', 588_889),
    ('[range(40000) | "x" * 100] | join(",")', 4_039_999), ('[range(40000) | "x" * 100] | @csv', 4_119_999),
    ("[range(100000)] | @csv", 588_889), ("[range(30000)] | fromstream(tostream)", 30_000),
    ('"a," * 30000 | gsub(","; ";")', 60_000), ("[range(30000) | {key: tostring, value: .}] | from_entries", 30_000),
], ids=lambda value: str(value)[-40:])
def test_a_large_input_or_program_stays_within_the_limits(broker, large, length):
    """The lengths are written out, because jq takes quadratic time for `join` and `gsub`."""
    request = {"brokerId": broker.id, "topic": "t", "transform": f"{{payload: ({large} | length)}}"}
    response = new_api(broker.cluster).good("POST", "/mainstay/v1/integrations:tryTransform", request)
    assert "error" not in response
    assert base64.b64decode(response["results"][0]["payload"]) == str(length).encode()


@pytest.mark.parametrize(("deep", "result"), [
    ("[" * 8_000 + "]" * 8_000 + " | length", "1"), ("(" * 60_000 + "1" + ")" * 60_000, "1"), ("1" + "+1" * 59_999, "60000"),
], ids=["brackets", "parentheses", "sum"])
def test_the_command_line_runs_a_deeply_nested_program(cluster, deep, result):
    assert cluster.run("cluster", "status", "--jq", deep)[:2] == (0, f"{result}\n")
