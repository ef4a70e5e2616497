// Loads the content again whenever the broker says that something has changed. If the broker is gone, the page goes on with another one.

// How long a broker may be away before another one is asked, and how long that one may take.
const ANSWER_TIMEOUT_MS = 2000;

// A broker says at least every 3 seconds that it is there.
const SILENCE_MS = 8000;

const others = () => document.body.dataset.others.split(" ").filter(Boolean);
const allowed = new Set(others());
const light = () => document.querySelector(".live");
const events = new EventSource("/events");
let busy = false;
let again = false;
let away;
let silent;

async function refresh() {
    if (busy) {
        again = true;
        return;
    }
    busy = true;
    try {
        const answer = await fetch(location.href);
        const next = new DOMParser().parseFromString(await answer.text(), "text/html");
        const content = document.querySelector("main");
        const focused = document.activeElement?.getAttribute("href");
        content.replaceChildren(...next.querySelector("main").childNodes);
        document.title = next.title;
        document.body.dataset.others = next.body.dataset.others;
        // The browser lets a page ask only those brokers that were known when it was loaded.
        if (others().some((other) => !allowed.has(other))) location.reload();
        // Who moves by keyboard stays where they are.
        if (focused) content.querySelector(`[href="${CSS.escape(focused)}"]`)?.focus();
    } catch {
        // The broker is away.
    }
    busy = false;
    if (again) {
        again = false;
        refresh();
    }
}

// Opens the page of the first broker that answers.
async function moveOn() {
    for (const other of others()) {
        try {
            const signal = AbortSignal.timeout(ANSWER_TIMEOUT_MS);
            await fetch(`${other}/live.js`, { mode: "no-cors", cache: "no-store", signal });
            // This page's own broker may have come back meanwhile.
            if (away) location.replace(other + location.pathname);
            return;
        } catch {
            // So is this one.
        }
    }
    if (away) away = setTimeout(moveOn, ANSWER_TIMEOUT_MS);
}

function lost() {
    light()?.classList.remove("on");
    away ??= setTimeout(moveOn, ANSWER_TIMEOUT_MS);
}

function heard() {
    clearTimeout(away);
    clearTimeout(silent);
    away = undefined;
    silent = setTimeout(lost, SILENCE_MS);
    light()?.classList.add("on");
}

events.onopen = () => {
    heard();
    refresh();
};
events.onerror = lost;
events.onmessage = () => {
    heard();
    refresh();
};
events.addEventListener("alive", heard);
