
// What the policy editor adds to the dashboard's script.
//
//   form[data-unsaved]     asks before the page is left
//   [data-reveal="LINE"]   scrolls its text to this line
//   a[data-line="LINE"]    selects this line of the text
//   [data-enter="ID"]      is a field in which Enter presses this button

{
  /** @param {number} line */
  const reveal = (line) => {
    const [box, text] = [document.getElementById("source"), document.getElementById("text")];
    if (!box || !text) return;
    const top = (line - 1) * parseFloat(getComputedStyle(text).lineHeight);
    if (top < box.scrollTop || top > box.scrollTop + box.clientHeight * 0.7) box.scrollTop = top - box.clientHeight / 3;
  };

  const revealChange = () => {
    const line = document.getElementById("source")?.dataset.reveal;
    if (line && document.activeElement?.id !== "text") reveal(Number(line));
  };

  document.addEventListener("DOMContentLoaded", () => {
    revealChange();
    new MutationObserver(revealChange).observe(document.body, { subtree: true, attributeFilter: ["data-reveal"] });
  });

  document.addEventListener("click", (event) => {
    const [target, text] = [event.target, document.getElementById("text")];
    // The button that saves appears where the one that reviews has been.
    if (event.detail > 1 && target instanceof Element && target.closest("#review [value=save]")) event.preventDefault();
    if (!(target instanceof Element && text instanceof HTMLTextAreaElement)) return;
    for (const picker of document.querySelectorAll(".picker[open]")) {
      if (!picker.contains(target) || target.closest("button")) picker.removeAttribute("open");
    }
    const line = Number(target.closest("a[data-line]")?.getAttribute("data-line"));
    if (!line) return;
    event.preventDefault();
    const lines = text.value.split("\n");
    const start = lines.slice(0, line - 1).reduce((sum, one) => sum + one.length + 1, 0);
    text.focus({ preventScroll: true });
    text.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));
    reveal(line);
    document.getElementById("source")?.scrollIntoView({ block: "nearest" });
  });

  document.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && event.target instanceof HTMLElement && event.target.dataset.enter) {
      event.preventDefault();
      document.getElementById(event.target.dataset.enter)?.click();
    }
    const picker = event.key === "Escape" && document.querySelector(".picker[open]");
    if (!picker) return;
    picker.removeAttribute("open");
    picker.querySelector("summary")?.focus();
  });

  addEventListener("beforeunload", (event) => {
    if (document.querySelector("form[data-unsaved]")) event.preventDefault();
  });
}
