"""The configuration reference, from the fields, serde attributes and doc comments of `NodeConfig`.

This reads rustfmt's layout instead of parsing Rust. A test compares the keys with those that the program accepts.
"""

import dataclasses
import functools
import re
from collections.abc import Iterator

from harness import settings
from reference.markdown import table

FIELD = re.compile(r"(.*?)^    (?:pub\S* )?(\w+): ([^\n]+),\n", re.DOTALL | re.MULTILINE)
TYPES = {
    r"bool": "boolean",
    r"[ui](\d+|size)|NonZero\w+|NodeId": "integer",
    r"f64": "number",
    r"PathBuf": "path",
    r"UtcDate": "date",
    r"SocketAddr": "IP address and port",
    r"BTreeMap<.*|.*SuppliedConditions": "table",
}
INTRODUCTION = """# Configuration

These are all keys of the TOML file that `meridian server --config` reads. Unknown keys are errors.
`meridian init` writes a file for each node, as [Deploy](../operate/deploy.md) describes. A key that
is required in an optional table is needed only if that table is present.
"""


@dataclasses.dataclass
class Setting:
    table: str
    """The path of its table, such as `root_key.token[]`. Empty at the top level."""
    name: str
    kind: str
    default: str
    description: str

    @property
    def path(self) -> str:
        return f"{self.table}.{self.name}".lstrip(".")


@functools.cache
def source(crate: str) -> str:
    """Returns the code of a crate, with its configuration modules first."""
    files = settings.ROOT.glob(f"crates/*/{crate.replace('_', '-')}/src/**/*.rs")
    paths = sorted(files, key=lambda path: ("config" not in str(path).rpartition("/src/")[2], path))
    return "".join(path.read_text() for path in paths)


def definition(rust_type: str, keyword: str) -> re.Match[str] | None:
    """Finds the attributes and the body of a deserializable struct or enum."""
    *modules, name = rust_type.split("::")
    pattern = rf"Deserialize.*\n((?:#.*\n)*)pub {keyword} {re.escape(name)} {{\n((?s:.*?)\n)}}"
    matches = (re.search(pattern, source(crate)) for crate in [*modules[:1], "kms_node", "kms_types"])
    return next(filter(None, matches), None)


def type_name(rust_type: str) -> str:
    if enum := definition(rust_type, "enum"):
        if 'rename_all = "lowercase"' in enum[1]:
            return " or ".join(f'`"{name.lower()}"`' for name in re.findall(r"(?m)^    (\w+),", enum[2]))
    return next((name for pattern, name in TYPES.items() if re.fullmatch(pattern, rust_type)), "string")


def evaluate(expression: str) -> str:
    """Returns a default value as TOML, or "optional" if it is not a simple constant."""
    if constant := re.fullmatch(r"limits::(\w+)", expression):
        return evaluate(re.findall(rf"const {constant[1]}: \w+ = (.*);", source("kms_types"))[0])
    if added := re.fullmatch(r"NonZero\w+::MIN.saturating_add\((\d+)\)", expression):
        return f"`{int(added[1]) + 1}`"
    return f"`{expression}`" if re.fullmatch(r'[\d_.]+|true|false|".*"', expression) else "optional"


def default(name: str, rust_type: str, attributes: str, struct: re.Match[str]) -> str:
    if function := re.search(r'default = "(\w+)"', attributes):
        return evaluate(re.findall(rf"fn {function[1]}\(\) -> .* {{\n +(.*)", struct.string)[0])
    if "default" in struct[1]:
        value = re.search(rf"impl Default(?s:.*?) {name}: (.*),", struct.string[struct.end() :])
        return evaluate(value[1]) if value else "optional"
    if "default" in attributes:
        enum = definition(rust_type, "enum")
        if enum and (variant := re.search(r"#\[default\]\s+(\w+)", enum[2])):
            return f'`"{variant[1].lower()}"`'
        return {"boolean": "`false`", "integer": "`0`"}.get(type_name(rust_type), "optional")
    return "optional" if rust_type.startswith("Option<") else "required"


def read_settings(struct_name: str = "NodeConfig", path: str = "") -> Iterator[Setting]:
    struct = definition(struct_name, "struct")
    assert struct, f"cannot find the struct {struct_name}"
    for preamble, field, rust_type in FIELD.findall(struct[2]):
        attributes = re.sub(r"//.*", "", preamble)
        if re.search(r"\bskip\b", attributes):
            continue
        renamed = re.search(r'rename = "(\w+)"', attributes)
        inner = re.sub(r"^Option<(.*)>$", r"\1", rust_type)
        inner, is_array = re.subn(r"^(?:Vec|BTreeSet)<(.*)>$", r"\1", inner)
        nested = definition(inner, "struct")
        is_table = nested is not None and "try_from" not in nested[1]
        kind = "table" if is_table else type_name(inner)
        description = " ".join(re.findall(r"/// (.*)", preamble))
        setting = Setting(
            path,
            renamed[1] if renamed else field,
            f"array of {kind}s" if is_array else kind,
            default(field, rust_type, attributes, struct),
            re.sub(r"docs/adr/(\d{4})(?:[\w-]+\.md)?", r"ADR \1", description),
        )
        yield setting
        if is_table:
            yield from read_settings(inner, setting.path + "[]" * is_array)


def page() -> str:
    tables: dict[str, list[list[str]]] = {}
    for setting in read_settings():
        row = [f"`{setting.name}`", setting.kind, setting.default, setting.description]
        tables.setdefault(setting.table, []).append(row)
    sections = [INTRODUCTION]
    for path, rows in tables.items():
        name = path.replace("[]", "")
        heading = f"`[[{name}]]`" if path.endswith("[]") else f"`[{name}]`" if path else "Top level"
        sections.append(f"## {heading}\n\n{table(['Key', 'Type', 'Default', 'Meaning'], rows)}")
    return "\n".join(sections)
