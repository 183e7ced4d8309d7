"""Generates jq programs, and payloads like those of devices.

They avoid the differences in node/docs/integrate/jq.md: large integers, a negated zero, years below 1000, and a `reduce` with
several initial values.
"""

import json
import random
import re

KEYS = ["temp", "id", "name", "state", "values", "meta", "ts"]
NUMBERS = "0 1 2 3 -1 7 20 21.5 21.0 -5.30 0.1 100 1013.25 1e2 2.5e-3 0.00001 255".split()
TEXTS = [
    "", "on", "OFF", "21.5", "-05.3", "1 013", "21,5", "#N/A", "+7", ".5", "1e3", "nan", "true", "2024-01-05", "192.168.1.17",
    "21.5,,1013", "Küche/temp", "H40,T21", "a b\tc", " 12 \n", "12\n", 'say "hi"', "back\\slash", "<a&b>", "it's", "QUJD", "QUI",
    "a%20b", "°C 😀", "2024-02-29T12:34:56Z", '{"a":[1,2.0]}', "[1] 2", "alarm", "a\x00b",
]
PATTERNS = [
    r"\d+", r"(-)?(\d+)", r"(?<room>\w+)/temp", r"^\s*\d+$", r"(?:(?<t>T\d+)|(?<h>H\d+)|,)+", r"[,.]", r"\p{L}+", r"(?<=\d),",
    r"[[:alpha:]]+", r"(?<c>[ ,=\\])", r"o(?=n)", r"\bC\b", r"^(?<a>.)(?<b>.*)$", r"[^\d\s]",
]

# In a template, E is any expression, F a function, P a path, K a key, N a number, T a string and R a regular expression.
PATHS = [
    ".K", ".K", ".K.K", ".K[N]", ".[N]", ".[]", ".[]?", ".K?", ".K[]?", ".[N:N]", ".K[N:]", ".[:N]", ".[-1]", "(P, P)", "(P | P)",
    "(P | select(E))", "(P // P)", "(.. | numbers)", "first(P)", "getpath([T, N])", "(if E then P else P end)", ".[E]?",
]
FUNCTIONS = """
    length keys keys_unsorted values numbers strings arrays objects scalars type not tostring tojson tonumber fromjson toboolean
    add any all floor ceil round trunc sqrt fabs abs log exp log10 min max sort unique reverse flatten first last to_entries
    from_entries ascii_downcase ascii_upcase explode implode trim ltrim rtrim utf8bytelength transpose paths tostream isnan empty
    error @csv @tsv @html @uri @urid @sh @base64 @json @text
""".split()
WITH_ARGUMENT = """
    map map_values sort_by group_by unique_by min_by max_by any all add first last isempty contains inside index rindex indices
    startswith endswith ltrimstr rtrimstr split join IN bsearch
""".split()
OF_STRINGS = [
    "test(R)", '[match(R; "g")]', "capture(R)", "[scan(R)]", "[splits(R)]", r'sub(R; "<\(.[]?)>")', "gsub(R; T)",
    'test(R; "ix")', "split(R; null)", "ltrimstr(T)", "contains(T)",
]
# jq mistakes the times -1 and -2 for errors of the C library.
VALID_TIME = "select(. <= -3 or . > -1)"
OF_TIMES = [
    "todate", "gmtime", f"{VALID_TIME} | gmtime | mktime", f"{VALID_TIME} | todate | fromdate", "gmtime | .[2] += 40 | todate",
    'numbers | strftime("%A %e %B %Y %j %H:%M:%S %Z %z|%c|%x|%r|%U %V %u %s %%c")', ". * 1000 | tostring",
    'strftime("%d.%m.%y %T") | strptime("%d.%m.%y %T")',
]
LEAVES = ["P", "P", "P", "P", "N", "T", ".", "null", "true", "false", "[]", "{}", ".5"]
TEMPLATES = [
    "E | F", "E | F", "P | F", "P | F", "P | F", "P | F?", "E | E", "E, E", "[E]", "[P | F?]", "(E)?", "-((E) | select(. != 0))",
    "try (E) catch null",
    *(f"(E) {operator} (E)" for operator in ["+", "-", "*", "/", "%", "==", "!=", "<", ">=", "and", "or", "//"]),
    "P * N + N", "P * N % N", "N + P / N % N", "P = P // N", "P // P |= N", "P == N or P < N and P",
    *(f"P {operator} (E)" for operator in ["=", "=", "|=", "|=", "+=", "-=", "*=", "/=", "//="]),
    "del(P)", "del(P, P)", "pick(P)", "[path(P)]", "[paths(E)]", "setpath([T, N]; E)", "delpaths([[T], [T, N]])",
    "has(E)", "in(E)",
    "{K: (E)}", "{K, K: (E)}", "{(P): (E)}", "{K: (E), K: (E)}", r'"\(E) x \(E)"', r'@uri "a=\(E)"', r'@csv "\([E])"',
    "if E then E else E end", "if E then E elif E then E end", "select(E)", "(E) as $v | [$v, (E)]",
    ". as {K: $v, K: [$w]} | [$v, $w]", "[. as [$v] ?// {K: $v} ?// $w | [$v, $w, (E)]]", "def f($v): [v, $v, (E)]; f(E)",
    "label $out | (E), break $out, 1", "reduce (E) as $v (first(E); . + $v)", "reduce .[]? as $v (0; E)",
    "[foreach .[]? as $v (0; E; [$v, .])]", "[foreach (E) as $v (0; . + 1)]",
    *(f"{name}(E)" for name in WITH_ARGUMENT),
    "with_entries(select(.value | E))", "with_entries(.value |= (E))", "with_entries(.key |= (E))",
    "walk(if type == T then E end)", "walk(numbers |= . * 1.8 + 32)", "[limit(N; E)]", "[skip(N; E)]", "nth(N; E)",
    "[limit(5; range(E))]", "[range(N; 5; 2)]", "flatten(N)", "pow(E; 2)", "fromstream(tostream)", "INDEX(E)",
    "[.[]? | tonumber?]", "split(T)", "join(T)", "@base64 | @base64d",
    *(f"P | {call}" for call in OF_STRINGS),
    *(f".ts | {call}" for call in OF_TIMES),
]


def program(rng: random.Random, depth: int = 3) -> str:
    def fill(template: str, left: int) -> str:
        def part(hole: re.Match[str]) -> str:
            match hole[0]:
                case "E":
                    return fill(rng.choice(TEMPLATES if left > 0 and rng.random() < 0.7 else LEAVES), left - 1)
                case "P":
                    return fill(rng.choice(PATHS if left > 0 else PATHS[:9]), left - 1)
                case "F":
                    return rng.choice(FUNCTIONS)
                case "K":
                    return rng.choice(KEYS)
                case "N":
                    return rng.choice(NUMBERS[:6] if rng.random() < 0.7 else NUMBERS)
            return json.dumps(rng.choice(PATTERNS if hole[0] == "R" else [*KEYS, *TEXTS, ",", "number"]), ensure_ascii=False)

        return re.sub(r"(?<![%\w])[EPFKNTR]\b", part, template)

    return fill(rng.choice(TEMPLATES), depth - 1)


def payload(rng: random.Random, depth: int = 2) -> str:
    """As text, so that a number keeps its spelling."""
    def value(key: str) -> str:
        if key == "ts":
            return rng.choice(["0", "951782400", "1554424254.927", "1767225599"])
        if depth > 0 and rng.random() < (0.9 if key in ("values", "meta") else 0.1):
            return payload(rng, depth - 1)
        (kind,) = rng.choices([NUMBERS, strings, ["null", "true", "false"]], [4, 5, 1])
        return rng.choice(kind)

    strings, shape = [json.dumps(text, ensure_ascii=False) for text in TEXTS], rng.random()
    if shape < 0.3 * depth + 0.15:
        return "{" + ", ".join(f'"{key}": {value(key)}' for key in rng.sample(KEYS, rng.randint(2, len(KEYS)))) + "}"
    if shape < 0.9:
        return "[" + ", ".join(value("") for _ in range(rng.randint(0, 5))) + "]"
    return value("")
