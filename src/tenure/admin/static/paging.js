// The search field and the Previous and Next buttons of a listing.

import { byId, element, number, show } from "./elements.js";

const TYPING_MS = 150;

// Adds the controls around the element `${name}-rows`. Calls `load` whenever the operator changes `query`. Its
// promise must resolve once the rows are shown.
export function pager(name, noun, load) {
  const input = Object.assign(element("input"), { type: "search", autocomplete: "off", autocapitalize: "off", spellcheck: false });
  const form = element("form", element("label", `${noun} that begin with`, input));
  const [previous, next] = ["Previous", "Next"].map((text) => element("button", text));
  const count = Object.assign(element("p.note"), { id: `${name}-count` });
  const buttons = element("div", previous, " ", next);
  const footer = element("div.spread", count, buttons);
  const query = { prefix: "", offset: 0 };
  let [shown, typing] = [null, null];
  const go = (offset) => {
    clearTimeout(typing);
    Object.assign(query, { prefix: input.value, offset: input.value === query.prefix ? offset : 0 });
    return load();
  };
  const turnTo = async (offset) => {
    await go(offset);
    form.closest("section").scrollIntoView();
  };
  form.role = "search";
  form.oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(go, TYPING_MS, 0);
  };
  form.onsubmit = (event) => {
    event.preventDefault();
    go(query.offset);
  };
  // These use `ariaDisabled`, because a disabled button would lose the focus.
  previous.onclick = () => previous.ariaDisabled === "false" && turnTo(shown.offset - shown.page_size);
  next.onclick = () => next.ariaDisabled === "false" && turnTo(shown.offset + shown.page_size);
  byId(`${name}-rows`).before(form);
  byId(`${name}-rows`).after(footer);

  return {
    query,
    form,
    // Returns whether the listing is more than one page long, or is being searched.
    show(page, ...remarks) {
      const { offset, total, page_size } = (shown = page);
      const end = Math.min(total, offset + page_size);
      query.offset = offset;
      previous.ariaDisabled = String(offset === 0);
      next.ariaDisabled = String(end === total);
      buttons.hidden = total <= page_size;
      show(count.id, total > page_size && `${noun} ${number(offset + 1)} to ${number(end)} of ${number(total)}. `, ...remarks);
      return total > page_size || input.value !== "" || document.activeElement === input;
    },
    clear() {
      input.value = query.prefix = "";
      query.offset = 0;
    },
  };
}
