"""Turns rustdoc's JSON into pins: calls of the macros in tests/released/prelude.rs."""
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from .rust_syntax import Json, Syntax, listed, tagged

LIBRARIES = ("protocol", "client", "keeper")
FORMAT_VERSION = 57
# Programs cannot name the first four on stable Rust. Any private lock or closure changes the last two.
UNPINNED_TRAITS = {"StructuralPartialEq", "TrivialClone", "Freeze", "UnsafeUnpin", "UnwindSafe", "RefUnwindSafe"}
# The prelude has one name for each of these sets of traits.
TRAIT_SETS = {
    "Auto": {"Send", "Sync", "Unpin"},
    "Value": {"Clone", "Debug", "Eq", "PartialEq"},
    "Serde": {"Serialize", "DeserializeOwned"},
}
NO_GENERICS: Json = {"params": [], "where_predicates": []}

# A crate's name, and the id of an item in that crate's JSON.
ItemId = tuple[str, int]


class Surface:
    """The public items of the offered libraries, including those that they re-export from internal crates."""

    def __init__(self, crates: dict[str, Json]) -> None:
        if any(crate["format_version"] != FORMAT_VERSION for crate in crates.values()):
            raise SystemExit(f"rustdoc's JSON no longer has format {FORMAT_VERSION}: adapt {__file__}")
        self.crates = crates
        self.definitions = {
            (summary["kind"], *summary["path"]): (name, int(number))
            for name, crate in crates.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0 and number in crate["index"]
        }
        self.paths: dict[ItemId, list[str]] = defaultdict(list)
        for library in LIBRARIES:
            self.visit((f"quorumkv_{library}", crates[f"quorumkv_{library}"]["root"]), library)
        for paths in self.paths.values():
            paths.sort(key=lambda path: (LIBRARIES.index(path.split("::")[0]), path.count("::")))

    def pins(self) -> Iterator[tuple[str, str]]:
        """Each pin with its library."""
        for item, (path, *aliases) in sorted(self.paths.items(), key=lambda entry: entry[1]):
            for pin in ItemPins(self, item, path).all():
                yield path.split("::")[0], pin
            for alias in aliases:
                yield alias.split("::")[0], f"same!({alias}, {path});"

    def item(self, crate: str, number: int) -> Json:
        return self.crates[crate]["index"].get(str(number))

    def definition(self, crate: str, number: int) -> ItemId:
        summary = self.crates[crate]["paths"].get(str(number))
        return summary and self.definitions.get((summary["kind"], *summary["path"])) or (crate, number)

    def visit(self, module: ItemId, prefix: str) -> None:
        crate = module[0]
        for number in self.item(*module)["inner"]["module"]["items"]:
            child = self.item(crate, number)
            if child["visibility"] != "public":
                continue
            target, path = (crate, number), f"{prefix}::{child['name']}"
            if use := child["inner"].get("use"):
                target = self.definition(crate, use["id"])
                path = prefix if use["is_glob"] else f"{prefix}::{use['name']}"
            if (found := self.item(*target)) and "module" in found["inner"]:
                self.visit(target, path)
            else:
                self.paths[target].append(path)

    def name(self, crate: str, number: int) -> str:
        """The public path of an offered item, or the name that the prelude gives to any other."""
        if paths := self.paths.get(self.definition(crate, number)):
            return paths[0]
        origin, *modules, name = self.crates[crate]["paths"][str(number)]["path"]
        if origin.startswith("quorumkv_"):
            return f"internal::{origin.removeprefix('quorumkv_')}::{name}"
        if origin in ("std", "core", "alloc"):
            return f"{modules[0]}::{name}" if modules[0] in ("io", "error") or name == "Error" else name
        return f"{origin.removesuffix('_builder')}::{name}" if name == "Error" else name


class ItemPins:
    """The pins of one item."""

    def __init__(self, surface: Surface, item: ItemId, path: str) -> None:
        self.path = path
        self.get = lambda number: surface.item(item[0], number)
        self.item = surface.item(*item)
        self.kind, self.inner = tagged(self.item["inner"] if self.item else {"foreign": {}})
        self.generics = self.inner.get("generics", NO_GENERICS)
        self.type = path + listed("<", [parameter["name"] for parameter in self.generics["params"]], ">")
        self.syntax = Syntax(lambda number: surface.name(item[0], number), self.type)
        self.head = self.type + listed(" [", self.syntax.parameters(self.generics), "]")

    def all(self) -> Iterator[str]:
        match self.kind:
            case "foreign":
                yield f"same!({self.path}, {self.path.split('::')[-1]});"
            case "function":
                yield from function(self.path, self.inner, self.syntax, NO_GENERICS)
            case "constant" | "static":
                yield f"constant!({self.path}, {self.syntax.type(self.inner['type'])});"
            case "type_alias":
                yield f"alias!({self.head}, {self.syntax.type(self.inner['type'])});"
            case "struct":
                fields = self.fields(self.item)
                if fields != "{ .. }":
                    yield f"fields!({self.head} {fields});"
                yield from self.impls(self.inner["impls"])
            case "enum":
                variants = [f"{v['name']} {self.fields(v)}".strip() for v in map(self.get, self.inner["variants"])]
                rest = "; _" * ("non_exhaustive" in self.item["attrs"])
                yield f"variants!({self.head} {{ {', '.join(variants)}{rest} }});"
                yield from self.impls(self.inner["impls"])
            case "trait":
                yield from self.trait()
                yield from self.impls(self.inner["implementations"])
            case _:
                raise NotImplementedError(f"{self.path} is a {self.kind}")
        required = [p["name"] for p in self.generics["params"] if not tagged(p["kind"])[1].get("default")]
        if len(required) < len(self.generics["params"]):
            defaults = [self.syntax.type(p["kind"]["type"]["default"]) for p in self.generics["params"][len(required):]]
            short = self.path + listed("<", required, ">") + listed(" [", required, "]")
            yield f"alias!({short}, {self.path}{listed('<', required + defaults, '>')});"

    def fields(self, owner: Json) -> str:
        kind, inner = tagged(tagged(owner["inner"])[1]["kind"])
        if inner is None:
            return ""
        fields = [self.get(number) for number in (inner if kind == "tuple" else inner["fields"])]
        is_open = None in fields or "non_exhaustive" in owner["attrs"] or kind != "tuple" and inner["has_stripped_fields"]
        named = [f"{field['name']}: {self.syntax.type(field['inner']['struct_field'])}" for field in fields if field]
        return "{ " + "; ".join(filter(None, [", ".join(named), ".." * is_open])) + " }"

    def impls(self, numbers: list[int]) -> Iterator[str]:
        traits: dict[tuple[str, str], set[str]] = defaultdict(set)
        for block in (self.get(number)["inner"]["impl"] for number in numbers):
            if block["blanket_impl"] or block["is_negative"]:
                continue
            owner, generics = self.syntax.type(block["for"]), block["generics"]
            syntax, members = replace(self.syntax, self_type=owner), list(filter(None, map(self.get, block["items"])))
            if not block["trait"]:
                yield from self.members(owner.replace("<", "::<", 1), members, syntax, generics)
                continue
            types = [(m["name"], m["inner"]["assoc_type"]["type"]) for m in members if "assoc_type" in m["inner"]]
            name = syntax.path(block["trait"], tuple(f"{name} = {syntax.type(value)}" for name, value in types))
            parameters = syntax.parameters(generics)
            if (name, parameters) == ("Deserialize<'de>", ["'de"]):
                name, parameters = "DeserializeOwned", []
            if name not in UNPINNED_TRAITS:
                traits[owner + listed(" [", parameters, "]"), syntax.where(generics)].add(name)
        for (head, where), names in traits.items():
            for name, members_of_set in TRAIT_SETS.items():
                if members_of_set <= names:
                    names = names - members_of_set | {name}
            yield f"traits!({head}: {', '.join(sorted(names))}{where});"

    def members(self, owner: str, members: list[Json], syntax: Syntax, generics: Json) -> Iterator[str]:
        for member in members:
            kind, inner = tagged(member["inner"])
            path = f"{owner}::{member['name']}"
            if kind == "function":
                yield from function(path, inner, syntax, generics)
            elif kind == "assoc_const":
                parameters = listed(", [", syntax.parameters(generics), "]")
                yield f"constant!({path}, {syntax.type(inner['type'])}{parameters});"

    def trait(self) -> Iterator[str]:
        """Pins a use of each member, and an implementation with only the required members."""
        members = list(map(self.get, self.inner["items"]))
        bound = {"trait_bound": {"trait": {"id": self.item["id"], "args": None}, "generic_params": []}}
        generics = {**NO_GENERICS, "params": [{"name": "This", "kind": {"type": {"bounds": [bound]}}}]}
        yield from self.members(f"<This as {self.path}>", members, replace(self.syntax, self_type="This"), generics)
        syntax, required, types = replace(self.syntax, self_type="Self"), [], []
        for member in members:
            name, (kind, inner) = member["name"], tagged(member["inner"])
            if kind == "assoc_type":
                types.append(f"{name}: [{' + '.join(syntax.bounds(inner['bounds']))}]")
            elif kind == "assoc_const" and not inner["value"]:
                required.append(f"const {name}: {syntax.type(inner['type'])} = panic!();")
            elif kind == "function" and not inner["has_body"]:
                inputs = ", ".join(f"{name}: {syntax.type(value)}" for name, value in inner["sig"]["inputs"])
                name += listed("<", syntax.parameters(inner["generics"]), ">")
                required.append(f"fn {name}({inputs}){syntax.output(inner['sig'])}{syntax.where(inner['generics'])} {{ loop {{}} }}")
        supertraits = " + ".join(syntax.bounds(self.inner["bounds"]))
        yield f"implementable!({self.path}: [{supertraits}] ({', '.join(types)}) {{ {' '.join(required)} }});"


def function(path: str, inner: Json, syntax: Syntax, outer: Json) -> Iterator[str]:
    plain = signature(inner, syntax, outer)
    if not inner["header"]["is_async"]:
        yield f"function!({path}, {'const ' * inner['header']['is_const']}{plain});"
        return
    # A future can be sent to another thread only if its arguments can.
    sendable = signature(inner, replace(syntax, extra_bounds=("Auto",)), outer)
    if sendable != plain:
        yield f"function!({path}, async {plain});"
    yield f"function!({path}, send async {sendable});"


def signature(inner: Json, syntax: Syntax, outer: Json) -> str:
    parameters, arguments = syntax.parameters(outer, inner["generics"]), inner["sig"]["inputs"]
    inputs, output = [syntax.type(value) for _, value in arguments], syntax.output(inner["sig"])
    if arguments and arguments[0][0] == "self" and "borrowed_ref" in arguments[0][1]:
        named = replace(syntax, elided="'this")
        if named.output(inner["sig"]) != output and sum(map("".join(inputs).count, "&'")) > 1:
            parameters.insert(0, "'this")
            inputs[0], output = named.type(arguments[0][1]), named.output(inner["sig"])
    lettered = ", ".join(f"{chr(ord('a') + index)}: {text}" for index, text in enumerate(inputs))
    return f"fn{listed('[', parameters, ']')}({lettered}){output}{syntax.where(outer, inner['generics'])}"
