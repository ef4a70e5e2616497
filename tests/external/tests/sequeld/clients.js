// Exercises node-postgres as applications do, and prints everything that it observes.
"use strict";

const { Client, Pool } = require("pg");
const Cursor = require("pg-cursor");

const [url, kind] = process.argv.slice(2);

function show(name, ...found) {
  console.log(`${name}: ${found.map((one) => JSON.stringify(one)).join(" ")}`);
}

function result({ command, rowCount, rows, fields }) {
  return { command, rowCount, rows, fields: fields.map(({ name, dataTypeID, format }) => [name, dataTypeID, format]) };
}

async function refused(run) {
  try {
    await run();
  } catch (error) {
    return { ...error, message: error.message };
  }
  throw new Error("this is not refused");
}

// What works with every database.
async function portable() {
  const client = new Client(url);
  await client.connect();
  await client.query("CREATE TABLE js (id bigint PRIMARY KEY, name text UNIQUE, price double precision, ok boolean, raw bytea)");
  const insert = "INSERT INTO js VALUES ($1, $2, $3, $4, $5) RETURNING *";
  for (let id = 0; id < 5; id++) {
    const values = [id, `Zoë ${id}`, id / 4, id % 2 === 0, Buffer.from([0, 255])];
    show("insert", result(await client.query({ name: "insert", text: insert, values })));
    show("select", result(await client.query("SELECT * FROM js WHERE id <= $1 ORDER BY id", [id])).rows);
  }
  for (const wrong of ["INSERT INTO js (id) VALUES (1)", "SELECT * FROM nowhere", "SELEC 1"]) {
    show("error", (await refused(() => client.query(wrong))).code);
  }
  await client.end();
  console.log("all is well");
}

async function main() {
  const client = new Client(url);
  client.on("notice", (notice) => show("notice", { ...notice, message: notice.message }));
  await client.connect();
  const ask = async (name, ...query) => show(name, [await client.query(...query)].flat().map(result));
  await client.query("DROP SCHEMA public CASCADE; CREATE SCHEMA public");
  await ask("made", `CREATE TABLE item (id serial PRIMARY KEY, name text UNIQUE, at timestamptz, data jsonb, raw bytea);
    CREATE FUNCTION add(called text) RETURNS int LANGUAGE plpgsql AS $$
    BEGIN RAISE NOTICE 'adds %', called; INSERT INTO item (name) VALUES (called); RETURN 7; END $$`);
  const insert = "INSERT INTO item (name, at, data, raw) VALUES ($1, $2, $3, $4) RETURNING *";
  await ask("insert", insert, ["Zoë", new Date(1e12), { a: [1, null] }, Buffer.from([0, 255])]);
  await ask("nulls", insert, [null, null, null, null]);
  for (let number = 0; number < 5; number++) {
    await ask("named", { name: "insert", text: insert, values: [`n${number}`, null, null, null] });
    await ask("read", { name: "read", text: "SELECT count(*) FROM item WHERE id > $1", values: [number] });
    await ask("array", { text: "SELECT id, name FROM item WHERE id = $1", values: [number], rowMode: "array" });
  }
  // Without waiting for answers.
  const many = [1, 2, 3].map((id) => client.query("UPDATE item SET name = $2 WHERE id = $1", [id, `many ${id}`]));
  show("many", (await Promise.all(many)).map(result));
  show("duplicate", await refused(() => client.query(insert, ["many 1", null, null, null])));
  show("syntax", await refused(() => client.query("INSERT INTO item VALUS (1)")));
  show("unknown", await refused(() => client.query("SELECT * FROM nowhere WHERE a = $1", [1])));
  await ask("several", "INSERT INTO item (name) VALUES ('a'); SELECT count(*) FROM item; DELETE FROM item WHERE name = 'a'");
  await ask("function", "SELECT add($1)", ["f"]);
  await ask("binary", { text: "SELECT id, raw FROM item WHERE id = 1", binary: true });
  const cursor = client.query(new Cursor("SELECT id FROM item ORDER BY id"));
  show("cursor", await cursor.read(2), await cursor.read(3), await cursor.read(100));
  await cursor.close();
  await client.end();

  const pool = new Pool({ connectionString: url, max: 4 });
  const inserts = Array.from({ length: 20 }, (_, id) => pool.query("INSERT INTO item (id, name) VALUES ($1, $2)", [id + 100, `p${id}`]));
  await Promise.all(inserts);
  show("pool", (await pool.query("SELECT count(*) FROM item WHERE id >= 100")).rows);
  await pool.end();
  console.log("all is well");
}

(kind === "portable" ? portable() : main()).catch((error) => {
  console.error(error);
  process.exit(1);
});
