// Starts $PICCOLO_CHROMIUM, or `chromium` on the PATH.

const { execSync } = require("node:child_process");
const { chromium } = require("playwright-core");

const QUIET = ["gpu", "quic", "background-networking", "component-update", "sync"];

exports.launchChromium = () =>
  chromium.launch({
    executablePath: process.env.PICCOLO_CHROMIUM ?? `${execSync("command -v chromium")}`.trim(),
    // As root, Chromium does not start with its sandbox.
    chromiumSandbox: process.getuid() !== 0,
    args: ["--no-first-run", ...QUIET.map((feature) => `--disable-${feature}`)],
  });
