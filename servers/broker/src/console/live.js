// Reloads the content on every change event. If the broker is down, the page fails over to another one.

// The delay before a failover, and the timeout of each probe.
const ANSWER_TIMEOUT_MS = 2000;

// A broker sends a keepalive at least every 3 seconds.
const SILENCE_MS = 8000;

const others = () => document.body.dataset.others.split(" ").filter(Boolean);
const allowed = new Set(others());
const light = () => document.querySelector(".live");
const events = new EventSource("/events");
let busy = false;
let again = false;
let failoverTimer;
let silenceTimer;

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
        // The content security policy permits only the brokers that were known when the page was loaded.
        if (others().some((other) => !allowed.has(other))) location.reload();
        // Preserves the keyboard focus.
        if (focused) content.querySelector(`[href="${CSS.escape(focused)}"]`)?.focus();
    } catch {
        // The broker is down.
    }
    busy = false;
    if (again) {
        again = false;
        refresh();
    }
}

// Opens the page of the first broker that answers.
async function failOver() {
    for (const other of others()) {
        try {
            const signal = AbortSignal.timeout(ANSWER_TIMEOUT_MS);
            await fetch(`${other}/live.js`, { mode: "no-cors", cache: "no-store", signal });
            // This page's own broker may have come back meanwhile.
            if (failoverTimer) location.replace(other + location.pathname);
            return;
        } catch {
            // This broker is down too.
        }
    }
    if (failoverTimer) failoverTimer = setTimeout(failOver, ANSWER_TIMEOUT_MS);
}

function lost() {
    light()?.classList.remove("on");
    failoverTimer ??= setTimeout(failOver, ANSWER_TIMEOUT_MS);
}

function heard() {
    clearTimeout(failoverTimer);
    clearTimeout(silenceTimer);
    failoverTimer = undefined;
    silenceTimer = setTimeout(lost, SILENCE_MS);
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
