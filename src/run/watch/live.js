// Shows the newest state of the run in the open page.
let tag = "";

// The parts of a page by their headings.
const parts = (page) =>
  new Map([...page.querySelectorAll("section")].map((part) => [part.querySelector("h2").textContent, part]));

// Replaces the page, but keeps what the reader has opened and scrolled.
function replace(fresh) {
  const before = parts(document);
  const states = [...before].map(([name, part]) => [
    name,
    part.querySelector("details")?.open,
    [...part.querySelectorAll(".scroll, pre")].map((box) => box.scrollLeft),
  ]);
  document.title = fresh.title;
  document.body.replaceWith(fresh.body);
  const after = parts(document);
  for (const [name, open, lefts] of states) {
    const part = after.get(name);
    if (open) part?.querySelector("details")?.setAttribute("open", "");
    part?.querySelectorAll(".scroll, pre").forEach((box, i) => (box.scrollLeft = lefts[i] ?? 0));
  }
}

async function update() {
  const start = Date.now();
  const lost = document.querySelector(".lost");
  try {
    const answer = await fetch("", { headers: { "If-None-Match": tag }, cache: "no-store" });
    lost.hidden = answer.ok || answer.status === 304;
    // A new page would remove the selection while the reader copies a command.
    if (answer.ok && getSelection().isCollapsed) {
      replace(new DOMParser().parseFromString(await answer.text(), "text/html"));
      tag = answer.headers.get("ETag");
    }
  } catch {
    lost.hidden = false;
  }
  // A large page takes longer. It must not slow down the run, which is on the same machine.
  setTimeout(update, Math.max(2000, 10 * (Date.now() - start)));
}

setTimeout(update, 2000);
