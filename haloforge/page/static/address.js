// The address holds the view, after its "#", so that reload, Back and links work. The browser's history holds the
// scroll position of each view.
import { make } from "dom";

const SCROLL_PAUSE_MS = 100;
let scrolling;

export const readAddress = () => Object.fromEntries(new URLSearchParams(location.hash.slice(1)));

function formatAddress(view) {
  const present = Object.entries(view).filter(([, value]) => value || value === 0);
  return `#${new URLSearchParams(present)}`;
}

export function saveScroll() {
  clearTimeout(scrolling);
  history.replaceState({ scroll: scrollY }, "");
}

/** Changes some fields of the view; an empty value removes one. Back skips a change that `isSmall`, such as a key. */
export function changeAddress(fields, isSmall = false) {
  const address = formatAddress({ ...readAddress(), ...fields });
  if (address === (location.hash || "#")) return;
  if (isSmall) return history.replaceState(history.state, "", address);
  saveScroll();
  history.pushState(history.state, "", address);
}

/** A link to a view of the grid. It drops the filters, which could hide its target, and keeps the other choices. */
export function makeLink(text, run, fields) {
  function formatTarget() {
    const { other, changes, differences } = readAddress();
    return formatAddress({ run: run.at || "", other, changes, differences, ...fields });
  }
  function follow({ currentTarget: link }) {
    link.href = formatTarget(); // those choices may have changed since the link was drawn
    saveScroll();
  }
  return make("a", { href: formatTarget(), onclick: follow }, text);
}

/** Scrolls to where the user left this view, or for a new link to `target`. Call it once the view is drawn. */
export function restoreScroll(target) {
  clearTimeout(scrolling);
  if (history.state) scrollTo(0, history.state.scroll);
  else target?.scrollIntoView();
  onscroll = () => {
    clearTimeout(scrolling);
    scrolling = setTimeout(saveScroll, SCROLL_PAUSE_MS);
  };
}

// The browser would restore the position before the data have come, while the page is still empty.
history.scrollRestoration = "manual";
addEventListener("popstate", () => {
  clearTimeout(scrolling);
  onscroll = null;
});
