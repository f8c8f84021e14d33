// A consumer's client that uses the code which sqlc has generated from the manual's queries.
package main

import (
	"context"
	"log"
	"os/signal"
	"syscall"

	"example/db"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

func receiveBatch(ctx context.Context, tx pgx.Tx) error {
	if _, err := tx.Exec(ctx, "SET CONSTRAINTS ALL IMMEDIATE"); err != nil {
		return err
	}
	events, err := db.New(tx).Receive(ctx)
	if err != nil {
		return err
	}
	var ack db.AckEventsParams
	for _, event := range events {
		failure := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO activity VALUES ($1, $2)", event.EventID, event.EventType)
			return err
		})
		if failure != nil {
			ack.Failed, ack.Error = event.EventID, pgtype.Text{String: failure.Error(), Valid: true}
			break
		}
		ack.Handled = append(ack.Handled, event.EventID)
	}
	return db.New(tx).AckEvents(ctx, ack)
}

func main() {
	ctx := context.Background()
	running, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	conn, err := pgx.Connect(ctx, "")
	for err == nil && running.Err() == nil {
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return receiveBatch(ctx, tx) })
	}
	if err != nil {
		log.Fatal(err)
	}
}
