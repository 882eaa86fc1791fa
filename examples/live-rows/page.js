import { Shape, ShapeStream } from "@electric-sql/client";

function follow(view, onRows, headers) {
  const stream = new ShapeStream({
    url: "http://127.0.0.1:9081/v1/shape",
    params: { table: view },
    headers,
    // Tries again after an expired token or a broken answer.
    onError: (error) => {
      console.warn(error.message);
      return {};
    },
  });
  new Shape(stream).subscribe(({ rows }) => onRows(rows));
}

function draw(id, rows, columns) {
  const table = document.getElementById(id);
  table.replaceChildren();
  for (const row of rows) {
    const line = table.insertRow();
    for (const column of columns) line.insertCell().textContent = row[column];
  }
}

// A real login keeps its token until shortly before it expires.
const token = async () => (await fetch(`/token${location.search}`)).text();

follow("leaderboard", (rows) => draw("leaderboard", rows.sort((a, b) => Number(b.total - a.total)), ["customer", "total"]));
follow("my_orders", (rows) => draw("my_orders", rows.sort((a, b) => a.id - b.id), ["id", "item", "total"]), {
  Authorization: async () => `Bearer ${await token()}`,
});
