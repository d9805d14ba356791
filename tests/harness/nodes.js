// The cluster launcher for JavaScript tests: nodes on loopback, killed when the test exits.

const { spawn } = require("node:child_process");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");

const LISTENERS = ["client", "peer", "admin", "cluster-client"];

// Nodes are numbered from 1; node 1 creates the cluster.
class Cluster {
  #piccolo;
  #folder;
  #ports;
  #data = fs.mkdtempSync(path.join(os.tmpdir(), "piccolo-"));
  #children = new Map();

  // `ports` has four free ports for each node. Processes run in `folder` and log there.
  constructor(piccolo, folder, ports) {
    [this.#piccolo, this.#folder, this.#ports] = [piccolo, folder, ports];
    process.on("exit", () => {
      this.#children.forEach((child) => child.kill("SIGKILL"));
      fs.rmSync(this.#data, { recursive: true, maxRetries: 5 });
    });
  }

  port(number, listener) {
    return this.#ports[LISTENERS.length * (number - 1) + LISTENERS.indexOf(listener)];
  }

  address(number, listener) {
    return `127.0.0.1:${this.port(number, listener)}`;
  }

  startNode(number, ...flags) {
    const name = `node-${number}`;
    const entry = number === 1 ? "--create" : `--join=${this.address(1, "peer")}`;
    const own = [`--name=${name}`, `--data-dir=${this.#data}/${number}`, "--shards=1", "--pin=off"];
    const listeners = LISTENERS.map((one) => `--${one}=${this.address(number, one)}`);
    this.startProcess(name, this.#piccolo, ["serve", entry, ...own, ...listeners, ...flags]);
  }

  killNode(number) {
    this.#children.get(`node-${number}`).kill("SIGKILL");
  }

  startProcess(name, program, words) {
    const log = fs.openSync(`${this.#folder}/${name}.log`, "w");
    const options = { cwd: this.#folder, stdio: ["ignore", log, log] };
    this.#children.set(name, spawn(path.resolve(program), words, options));
  }
}

module.exports = { Cluster };
