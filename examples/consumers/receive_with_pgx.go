// Receives the events of a relay with the option "consumer", through pgx.
//
//	PGHOST=... PGUSER=... go run receive_with_pgx.go RELAY
//
// It exits when the connection is lost, so run it under a supervisor.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"
)

type event struct {
	EventID   string
	EventType string
	Payload   []byte
}

// What this writes through tx happens exactly once.
func handle(ctx context.Context, tx pgx.Tx, e event) error {
	_, err := tx.Exec(ctx, "INSERT INTO activity (event_id, event_type) VALUES ($1, $2)", e.EventID, e.EventType)
	return err
}

func receiveBatch(ctx context.Context, tx pgx.Tx, relay string) error {
	// Otherwise a deferred constraint fails the commit, where no event can be blamed.
	if _, err := tx.Exec(ctx, "SET CONSTRAINTS ALL IMMEDIATE"); err != nil {
		return err
	}
	rows, _ := tx.Query(ctx, "SELECT event_id::text, event_type, payload FROM outbox.receive($1, 50, '2 s')", relay)
	events, err := pgx.CollectRows(rows, pgx.RowToStructByPos[event])
	if err != nil {
		return err
	}
	var handled []string
	for _, e := range events {
		// A nested transaction is a savepoint.
		if failure := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return handle(ctx, tx, e) }); failure != nil {
			_, err = tx.Exec(ctx, "SELECT outbox.ack_events($1, $2, $3, $4)", relay, handled, e.EventID, failure.Error())
			return err
		}
		handled = append(handled, e.EventID)
	}
	_, err = tx.Exec(ctx, "SELECT outbox.ack_events($1, $2)", relay, handled)
	return err
}

func main() {
	ctx := context.Background()
	running, stop := signal.NotifyContext(ctx, syscall.SIGTERM, os.Interrupt)
	defer stop()
	conn, err := pgx.Connect(ctx, "")
	for err == nil && running.Err() == nil {
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return receiveBatch(ctx, tx, os.Args[1]) })
	}
	if err != nil {
		log.Fatal(err)
	}
}
