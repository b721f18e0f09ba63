package hub

import (
	"context"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// History supplies the checkpoints and the high-water mark that agents remember, so that they can detect a rollback.
// The hub reads it anew for each message, because an agent that saw a later checkpoint elsewhere would take an earlier
// one for a rollback.
type History interface {
	// Checkpoints returns the latest checkpoint of each issuance log.
	Checkpoints() []string
	// HighWaterMark returns the high-water mark of the server's document, or nil.
	HighWaterMark() *chanceryv1.DocumentMark
	// CheckHighWaterMark is called when an agent presents a higher mark: the server is behind, its store was rolled
	// back, or the mark is forged. It may block, which delays only that stream. ctx is canceled when the stream closes.
	CheckHighWaterMark(context.Context, *chanceryv1.DocumentMark)
}

// noHistory is the History of a hub without a server.
type noHistory struct{}

func (noHistory) Checkpoints() []string                                        { return nil }
func (noHistory) HighWaterMark() *chanceryv1.DocumentMark                      { return nil }
func (noHistory) CheckHighWaterMark(context.Context, *chanceryv1.DocumentMark) {}
