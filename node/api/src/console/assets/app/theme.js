// Light or dark colours. Without a stored choice the stylesheet follows the system.

const THEME_KEY = "mainstay.theme";

export function applyTheme() {
  document.documentElement.dataset["theme"] = localStorage.getItem(THEME_KEY) ?? "system";
}

/** Switching to the system's theme follows the system again. */
export function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (localStorage.getItem(THEME_KEY) ?? system) === "dark" ? "light" : "dark";
  if (next === system) localStorage.removeItem(THEME_KEY);
  else localStorage.setItem(THEME_KEY, next);
  applyTheme();
}
