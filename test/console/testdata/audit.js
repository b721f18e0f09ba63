/* exported audit */

/**
 * Returns the relative luminance of a computed color, as WCAG 2 defines it.
 * @param {string} color
 * @returns {number}
 */
function luminance(color) {
  const [r, g, b] = (color.match(/[\d.]+/g) ?? [])
    .map((value) => Number(value) / 255)
    .map((value) => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4));
  return 0.2126 * r + 0.7152 * g + 0.0722 * b;
}

/**
 * Returns the color behind an element's text.
 * @param {Element} element
 * @returns {string}
 */
function background(element) {
  const color = getComputedStyle(element).backgroundColor;
  return color === "rgba(0, 0, 0, 0)" && element.parentElement ? background(element.parentElement) : color;
}

/**
 * Returns the words of an element's own text that continue on another line. Longer words may not fit on any line.
 * @param {Element} element
 * @returns {string[]}
 */
function brokenWords(element) {
  const broken = [];
  const range = document.createRange();
  for (const node of element.childNodes) {
    if (!(node instanceof Text)) continue;
    for (const word of node.data.matchAll(/(?<!\S)--[a-z-]+|(?<![a-z0-9])[a-z0-9]{2,40}(?![a-z0-9])/gi)) {
      range.setStart(node, word.index);
      range.setEnd(node, word.index + word[0].length);
      const boxes = [...range.getClientRects()].filter((box) => box.width > 0);
      if (boxes.some((box) => box.top > boxes[0].top + 4)) broken.push(word[0]);
    }
  }
  return broken;
}

/**
 * Lists the faults of the current page.
 * @param {boolean} dark whether the browser prefers a dark theme
 * @returns {string[]}
 */
function audit(dark) {
  const faults = [];
  if (luminance(background(document.body)) < 0.5 !== dark) faults.push("the theme is not the preferred one");
  if (document.documentElement.scrollWidth > innerWidth) faults.push("the page is wider than the window");
  if (document.querySelectorAll("h1").length !== 1) faults.push("there is not exactly one h1");
  if (document.querySelector("[onerror], main img:not(.brand img)")) faults.push("a user's text became markup");
  for (const element of document.body.querySelectorAll("*")) {
    const start = element.outerHTML.slice(0, 100);
    if (element.id && document.getElementById(element.id) !== element) faults.push(`duplicate ID: ${start}`);
    if (element.matches(".scroll, .graph li") && element.scrollWidth > element.clientWidth) {
      faults.push(`content is out of view: ${start}`);
    }
    for (const word of brokenWords(element)) faults.push(`the word ${word} is broken: ${start}`);
    if (element.matches("table:not(:has(thead th))")) faults.push(`no column headers: ${start}`);
    if (element.matches("input:not([type=hidden]), select, textarea")) {
      if (!(/** @type {HTMLInputElement} */ (element).labels?.length)) faults.push(`no label: ${start}`);
    }
    if ([...element.childNodes].some((node) => node instanceof Text && node.data.trim())) {
      const [low, high] = [luminance(getComputedStyle(element).color), luminance(background(element))].sort();
      if ((high + 0.05) / (low + 0.05) < 4.5) faults.push(`contrast is below 4.5: ${start}`);
    }
  }
  return faults;
}
