// Keeps an open page current, and continues with another server of the same cluster if its own fails.

// The delay before a failover, and the timeout of each probe.
const PROBE_TIMEOUT_MS = 2000;

// A server that is silent for this long counts as down. Event streams carry a keepalive every 3 seconds.
const SILENCE_MS = 8000;

const settings = document.body.dataset;
const others = () => (settings.others ?? "").split(" ").filter(Boolean);
const allowed = new Set(others());
let isRefreshing = false;
let isOutdated = false;
let isLeaving = false;
/** @type {number | undefined} */
let failoverTimer;
/** @type {number | undefined} */
let silenceTimer;
/** @type {EventSource | undefined} */
let events;

/**
 * An address on this page's server. `fetch` refuses the user name that it may have from the address bar.
 * @param {string} address
 */
function withoutLogin(address) {
    const { pathname, search } = new URL(address);
    return location.origin + pathname + search;
}

/** Whether the user has typed something that leaving the page would lose. */
function hasUnsavedInput() {
    return [...document.querySelectorAll("textarea")].some((field) => field.value !== field.defaultValue);
}

/**
 * Makes `old` equal to `next` with few changes, so that focus, selection and scroll positions survive.
 * @param {Node} old
 * @param {Node} next
 */
function merge(old, next) {
    if (!(old instanceof Element && next instanceof Element)) {
        if (old.nodeValue !== next.nodeValue) old.nodeValue = next.nodeValue;
        return;
    }
    if (old.hasAttribute("data-keep") && next.hasAttribute("data-keep")) return;
    if (old instanceof HTMLDetailsElement) next.toggleAttribute("open", old.open);
    for (const name of old.getAttributeNames()) {
        if (!next.hasAttribute(name)) old.removeAttribute(name);
    }
    for (const { name, value } of next.attributes) {
        if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    }
    mergeChildren(old, next);
}

/**
 * Children correspond by their `id`, and else by their order.
 * @param {Element} old
 * @param {Element} next
 */
function mergeChildren(old, next) {
    /** @param {Node} node */
    const identity = (node) => `${node.nodeName}#${node instanceof Element ? node.id : ""}`;
    let current = old.firstChild;
    for (const wanted of Array.from(next.childNodes)) {
        let match = current;
        while (match && identity(match) !== identity(wanted)) match = match.nextSibling;
        // Only an id justifies dropping elements, which may hold the focus.
        if (match !== current && !(wanted instanceof Element && wanted.id)) match = null;
        if (!match) {
            old.insertBefore(wanted, current);
            continue;
        }
        while (current && current !== match) current = removeAndAdvance(current);
        current = match.nextSibling;
        merge(match, wanted);
    }
    while (current) current = removeAndAdvance(current);
}

/** @param {ChildNode} node */
function removeAndAdvance(node) {
    const next = node.nextSibling;
    node.remove();
    return next;
}

/** @param {string} html */
function show(html) {
    const next = new DOMParser().parseFromString(html, "text/html");
    const [content, nextContent] = [document.querySelector("main"), next.querySelector("main")];
    if (!content) return;
    if (!nextContent) {
        // A refusal in plain text: the rights have changed.
        content.textContent = html;
        return;
    }
    const focused = document.activeElement?.getAttribute("href");
    mergeChildren(content, nextContent);
    if (focused && document.activeElement === document.body) {
        const link = content.querySelector(`[href="${CSS.escape(focused)}"]`);
        if (link instanceof HTMLElement) link.focus({ preventScroll: true });
    }
    document.title = next.title;
    settings.others = next.body.dataset.others;
    // An error page may have turned into a form, which must not change under its user's hands.
    if (settings.poll && !next.body.dataset.poll) {
        delete settings.poll;
        probe();
    }
    // The content security policy permits only the servers that were known when the page was loaded.
    if (others().some((other) => !allowed.has(other)) && !hasUnsavedInput() && !isLeaving) location.reload();
}

async function refresh() {
    isOutdated = true;
    if (isRefreshing) return;
    isRefreshing = true;
    while (isOutdated) {
        isOutdated = false;
        const started = performance.now();
        try {
            const answer = await fetch(withoutLogin(location.href), { signal: AbortSignal.timeout(SILENCE_MS) });
            show(await answer.text());
            heard();
            // Repeating a password that has become wrong would get its user throttled.
            if (answer.status === 401) stop();
        } catch {
            lost();
        }
        // A page that is expensive to make must not keep its server busy.
        const pause = Math.min(2 * (performance.now() - started), SILENCE_MS);
        if (isOutdated) await new Promise((resolve) => setTimeout(resolve, pause));
    }
    isRefreshing = false;
}

/**
 * Whether a server answers, and belongs to this page's cluster. The request carries no credentials.
 * @param {string} origin
 * @param {number} timeoutMs
 */
async function isAlive(origin, timeoutMs) {
    const address = `${origin}/alive?cluster=${encodeURIComponent(settings.cluster ?? "")}`;
    try {
        const signal = AbortSignal.timeout(timeoutMs);
        return (await fetch(address, { credentials: "omit", cache: "no-store", signal })).status === 204;
    } catch {
        return false;
    }
}

async function failOver() {
    const timer = failoverTimer;
    // The silence may have been this browser's, as after a laptop's sleep.
    if (await isAlive(location.origin, SILENCE_MS / 2)) {
        heard();
        listen();
        return;
    }
    for (const other of others()) {
        // This page's own server may come back during the probe.
        if ((await isAlive(other, PROBE_TIMEOUT_MS)) && failoverTimer === timer && !hasUnsavedInput()) {
            location.replace(other + location.pathname + location.search);
            return;
        }
    }
    if (failoverTimer === timer) failoverTimer = setTimeout(failOver, PROBE_TIMEOUT_MS);
}

/** @param {string} problem Empty if there is none. */
function report(problem) {
    document.querySelector(".live")?.classList.toggle("on", !problem);
    const notice = document.getElementById("connection");
    if (!notice || notice.textContent === problem) return;
    notice.textContent = problem;
    notice.hidden = !problem;
}

function lost() {
    if (isLeaving) return;
    const next = hasUnsavedInput() ? "Copy your input before you leave this page." : "Looking for another one…";
    report(`This server does not answer, so the page may be out of date. ${next}`);
    failoverTimer ??= setTimeout(failOver, PROBE_TIMEOUT_MS);
}

function heard() {
    clearTimeout(failoverTimer);
    failoverTimer = undefined;
    report("");
}

function stop() {
    delete settings.poll;
    delete settings.events;
    events?.close();
    clearTimeout(silenceTimer);
    report("This page now needs a valid login. Reload it to log in.");
}

async function poll() {
    if (!document.hidden) await refresh();
    if (settings.poll) setTimeout(poll, Number(settings.poll));
}

async function probe() {
    if (await isAlive(location.origin, SILENCE_MS)) heard();
    else lost();
    setTimeout(probe, PROBE_TIMEOUT_MS);
}

/** Opens the event stream anew, if the page has one. */
function listen() {
    events?.close();
    if (!settings.events) return;
    const source = new EventSource(settings.events);
    events = source;
    const alive = () => {
        heard();
        clearTimeout(silenceTimer);
        silenceTimer = setTimeout(lost, SILENCE_MS);
    };
    const changed = () => {
        alive();
        if (!document.hidden) refresh();
    };
    source.addEventListener("open", changed);
    source.addEventListener("message", changed);
    source.addEventListener("alive", alive);
    source.addEventListener("error", () => {
        // A refresh tells a refusal from a failure.
        refresh();
        // A browser reconnects after a broken connection, but not after an error status.
        if (source.readyState === EventSource.CLOSED) setTimeout(listen, PROBE_TIMEOUT_MS);
    });
}

listen();
if (settings.poll) {
    heard();
    setTimeout(poll, Number(settings.poll));
}
if ("probe" in settings) probe();

document.addEventListener("visibilitychange", () => {
    if (!document.hidden && settings.events) refresh();
});

// A navigation aborts the running requests, which is no failure of the server.
addEventListener("beforeunload", () => {
    isLeaving = true;
    // The page stays if the response is empty.
    setTimeout(() => (isLeaving = false), PROBE_TIMEOUT_MS);
});

// A page in the back-forward cache would keep one of the six connections that a browser opens to a server.
addEventListener("pagehide", () => events?.close());
addEventListener("pageshow", (event) => {
    if (event.persisted && events) location.reload();
});

addEventListener("keydown", (event) => {
    const field = document.querySelector("input[type=search]");
    const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
    if (event.key === "/" && !isTyping && !event.ctrlKey && !event.metaKey && field instanceof HTMLElement) {
        event.preventDefault();
        field.focus();
    }
});

// Long work proceeds in steps, each of which ends with a form for the next.
const nextStep = document.querySelector("form[data-continue]");
if (nextStep instanceof HTMLFormElement) {
    // Going back to the page must not resume what its user has stopped.
    const [navigation] = performance.getEntriesByType("navigation");
    if (navigation instanceof PerformanceNavigationTiming && navigation.type === "navigate") nextStep.submit();
}

// A form with `data-stay` may kill this page's server before it responds. As a navigation, that would end on the
// browser's error page, which cannot fail over.
addEventListener("submit", async (event) => {
    const { target: form, submitter: button } = event;
    if (!(form instanceof HTMLFormElement && "stay" in form.dataset && button instanceof HTMLButtonElement)) return;
    event.preventDefault();
    const address = withoutLogin(button.formAction);
    try {
        if ((await fetch(address, { method: "POST" })).ok) return;
        // A refusal has changed nothing, and a navigation shows its page.
        form.action = address;
        form.submit();
    } catch {
        lost();
    }
});

// A file picker with `data-max-bytes` fills the text area of its form. `data-limits` explains a refusal. A text
// area has only one kind of line break, so the field `breaks` gets a letter for each of the file's.
addEventListener("change", async ({ target }) => {
    if (!(target instanceof HTMLInputElement && target.dataset.maxBytes)) return;
    const [file, field] = [target.files?.[0], target.form?.querySelector("textarea")];
    if (!file || !field) return;
    let problem = `This file is too large. ${target.dataset.limits}`;
    const breaks = target.form?.querySelector("[name=breaks]");
    field.value = "";
    if (file.size <= Number(target.dataset.maxBytes)) {
        try {
            const bytes = new Uint8Array(await file.arrayBuffer());
            const encoding = bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8";
            const text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
            const letters = (text.match(/\r\n|\r|\n/g) ?? []).map((it) => (it === "\n" ? "n" : it === "\r" ? "r" : "c"));
            field.value = text;
            breaks?.setAttribute("value", letters.join(""));
            problem = "";
        } catch {
            problem = "This file is not text in UTF-8 or UTF-16.";
        }
    }
    target.setCustomValidity(problem);
    target.reportValidity();
    field.addEventListener("input", () => target.setCustomValidity(""), { once: true });
});

// Once the text is edited, its lines are no longer those of the file.
addEventListener("input", ({ target }) => {
    if (target instanceof HTMLTextAreaElement) target.form?.querySelector("[name=breaks]")?.setAttribute("value", "");
});

// A confirmation carries the input of its preview, so it is void once another form is changed.
addEventListener("input", ({ target }) => {
    if (target instanceof Element && !target.closest("#confirm")) {
        document.querySelector("#confirm button")?.setAttribute("disabled", "");
    }
});
