// Copies rows into a table and out of it with pgx. PGHOST and PGPORT name the node.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	db := must(pgx.Connect(ctx, ""))
	must(db.Exec(ctx, "CREATE TABLE trips (id bigint, city text, fare numeric(9,2), at timestamptz, stops bigint[])"))
	rows := [][]any{
		{1, "Oslo", 12.5, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), []int64{4, 5}},
		{2, nil, nil, nil, nil},
	}
	columns := []string{"id", "city", "fare", "at", "stops"}
	must(db.CopyFrom(ctx, pgx.Identifier{"public", "trips"}, columns, pgx.CopyFromRows(rows)))
	must(db.PgConn().CopyTo(ctx, os.Stdout, "COPY trips TO STDOUT (FORMAT csv)"))
}
