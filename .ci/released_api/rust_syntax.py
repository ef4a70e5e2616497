"""Writes the types, bounds and generics of rustdoc's JSON as Rust."""
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

Json = Any


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of an enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def listed(before: str, parts: list[str], after: str = "") -> str:
    return before + ", ".join(parts) + after if parts else ""


@dataclass(frozen=True)
class Syntax:
    name_of: Callable[[int], str]
    self_type: str = "Self"
    # The name for elided lifetimes, which a free function cannot take from `&self`.
    elided: str = ""
    # Added to the bounds of type parameters and of `impl Trait`.
    extra_bounds: tuple[str, ...] = ()

    def type(self, value: Json) -> str:
        kind, inner = tagged(value)
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic" | "primitive":
                return {"Self": self.self_type, "never": "!"}.get(inner, str(inner))
            case "tuple":
                return f"({', '.join(map(self.type, inner))}{',' * (len(inner) == 1)})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime, target = inner["lifetime"] or self.elided, self.type(inner["type"])
                if " + " in target and target.startswith(("impl ", "dyn ")):
                    target = f"({target})"
                return f"&{lifetime and lifetime + ' '}{'mut ' * inner['is_mutable']}{target}"
            case "impl_trait":
                return "impl " + " + ".join([*self.bounds(inner), *self.extra_bounds])
            case "dyn_trait":
                parts = [*map(self.trait, inner["traits"]), inner["lifetime"]]
                return "dyn " + " + ".join(filter(None, parts))
            case "function_pointer":
                inputs = ", ".join(self.type(argument) for _, argument in inner["sig"]["inputs"])
                return f"fn({inputs}){self.output(inner['sig'])}"
            case "qualified_path":
                owner = self.type(inner["self_type"])
                if inner["trait"] and inner["trait"]["path"]:
                    owner = f"<{owner} as {self.path(inner['trait'])}>"
                return f"{owner}::{inner['name']}"
        raise NotImplementedError(value)

    def output(self, signature: Json) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    def path(self, path: Json, associated: tuple[str, ...] = ()) -> str:
        name, parts = self.name_of(path["id"]), []
        kind, inner = tagged(path["args"] or "none")
        if kind == "parenthesized":
            return f"{name}({', '.join(map(self.type, inner['inputs']))}){self.output(inner)}"
        if inner:
            parts = [*map(self.argument, inner["args"]), *map(self.constraint, inner["constraints"])]
        return name + listed("<", [*parts, *associated], ">")

    def argument(self, argument: Json) -> str:
        kind, inner = tagged(argument)
        if kind == "lifetime":
            return self.lifetime(inner)
        return self.type(inner) if kind == "type" else inner["expr"]

    def lifetime(self, name: str) -> str:
        return self.elided if self.elided and name == "'_" else name

    def constraint(self, constraint: Json) -> str:
        kind, inner = tagged(constraint["binding"])
        if kind == "equality":
            return f"{constraint['name']} = {self.type(inner['type'])}"
        return f"{constraint['name']}: {' + '.join(self.bounds(inner))}"

    def trait(self, bound: Json) -> str:
        binder = listed("for<", [parameter["name"] for parameter in bound["generic_params"]], "> ")
        return binder + "?" * (bound.get("modifier") == "maybe") + self.path(bound["trait"])

    def bounds(self, bounds: Json) -> list[str]:
        parts = []
        for kind, inner in map(tagged, bounds):
            if kind == "use":
                parts.append(f"use<{', '.join(self.lifetime(tagged(name)[1]) for name in inner)}>")
            else:
                parts.append(self.lifetime(inner) if kind == "outlives" else self.trait(inner))
        return parts

    def parameters(self, *generics: Json) -> list[str]:
        """Generic parameters with their bounds, lifetimes first."""
        parts = []
        for parameter in (parameter for each in generics for parameter in each["params"]):
            kind, inner = tagged(parameter["kind"])
            if kind == "const":
                parts.append(f"const {parameter['name']}: {self.type(inner['type'])}")
            elif not inner.get("is_synthetic"):
                bounds = inner["outlives"] if kind == "lifetime" else [*self.bounds(inner["bounds"]), *self.extra_bounds]
                parts.append(parameter["name"] + (": " + " + ".join(bounds) if bounds else ""))
        return sorted(parts, key=lambda part: not part.startswith("'"))

    def where(self, *generics: Json) -> str:
        predicates = [predicate["bound_predicate"] for each in generics for predicate in each["where_predicates"]]
        return listed(" where ", [f"{self.type(p['type'])}: {' + '.join(self.bounds(p['bounds']))}" for p in predicates])
