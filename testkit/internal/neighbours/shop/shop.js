// A shop that stores orders. Its argument is migrate, web or worker.
// Like most applications, it passes DATABASE_URL to its driver unchanged, and sets no timeout and no retry.
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Pool } = require("pg");

const pool = new Pool({ connectionString: process.env.DATABASE_URL });
pool.on("error", (error) => console.error("an idle connection failed:", error.message));

// Tests give orders through files in the data folder. This returns the content of one, or undefined.
function told(name) {
  const file = `${process.env.FORGEYARD_DATA}/${name}`;
  return fs.existsSync(file) ? fs.readFileSync(file, "utf8").trim() : undefined;
}

async function migrate() {
  await pool.query("CREATE TABLE IF NOT EXISTS orders (id bigint PRIMARY KEY, confirmed boolean NOT NULL DEFAULT false)");
  await pool.end();
}

// The paths are those of the lab's other application, which consists of CGI scripts, so that visitors can use either.
async function web() {
  if (told("fault") === "crash") process.exit(1);
  const app = require("express")();
  app.get("/host", (_, response) => response.send(`${process.env.FORGEYARD_HOST}\n`));
  app.get("/visitor", (request, response) => response.send(`${request.get("X-Forwarded-For")}\n`));
  app.get("/up", (_, response) => response.send(`${process.env.VERSION}\n`));
  app.get("/cgi-bin/order", (request, response, fail) => {
    const [id] = Object.keys(request.query);
    pool.query("INSERT INTO orders (id) VALUES ($1)", [id]).then(() => response.send("stored\n"), fail);
  });
  app.get("/cgi-bin/orders", (_, response, fail) => {
    pool.query("SELECT id FROM orders").then(({ rows }) => response.send(rows.map(({ id }) => `${id}\n`).join("")), fail);
  });
  await sleep(Number(process.env.START_MS));
  const server = app.listen(process.env.PORT, "0.0.0.0", () => told("fault") === "freeze" && process.kill(process.pid, "SIGSTOP"));
  process.on("SIGTERM", () => server.close(() => process.exit(0)));
}

// The worker confirms orders. It exits if the database does not answer at its start, and survives later failures.
async function worker() {
  process.on("SIGTERM", async () => {
    if (told("job") !== undefined) {
      await sleep(20_000); // The job has only just begun.
      await pool.query("INSERT INTO orders (id) VALUES (20)");
    }
    process.exit(0);
  });
  await pool.query("SELECT FROM orders LIMIT 1");
  for (;;) {
    await pool
      .query("UPDATE orders SET confirmed = true WHERE id IN (SELECT id FROM orders WHERE NOT confirmed FOR UPDATE SKIP LOCKED)")
      .catch((error) => console.error("cannot confirm orders:", error.message));
    await sleep(1000);
  }
}

({ migrate, web, worker })[process.argv[2]]();
