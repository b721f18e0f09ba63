package federation

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/clock"
	"github.com/chancery-project/chancery/trust"
)

// How long a newly started server waits for the other replicas' status records.
const (
	wordWait  = 5 * time.Second
	wordEvery = 100 * time.Millisecond
)

// allRead fails unless every live replica can read federated bundles. Storing one during a rolling upgrade would lock
// out servers of the previous version.
func (d *Controller) allRead(ctx context.Context) error {
	if d.config.Notes == nil {
		return nil
	}
	var less []string
	for deadline := time.Now().Add(wordWait); ; {
		if less = d.lagging(d.config.Authority.Document()); len(less) == 0 {
			return nil
		}
		if ctx.Err() != nil || !time.Now().Before(deadline) {
			return mayNotRead(less)
		}
		clock.Sleep(ctx, wordEvery)
	}
}

func mayNotRead(less []string) error {
	return fmt.Errorf(
		"replica %s has not reported support for federated trust domains (document format %d): upgrade every "+
			"server first, or run `chancery replica forget NAME` for one that is gone for good",
		strings.Join(less, ", "), document.Format)
}

// lagging returns the other live replicas that cannot read the new document format.
func (d *Controller) lagging(doc *document.Document) []string {
	if d.config.Notes == nil || doc.Needs() >= document.Format { // older replicas are already locked out
		return nil
	}
	var others []string
	for _, l := range doc.Live() {
		if l.Replica != d.config.Authority.Replica() {
			others = append(others, l.Replica)
		}
	}
	return board.Lagging(others, d.config.Notes(), document.Format)
}

// refuses repeats the checks on the document about to be stored, since a replica may have joined after allRead.
func (d *Controller) refuses(next *document.Document, td trust.Domain) error {
	if less := d.lagging(next); len(less) > 0 {
		return mayNotRead(less)
	}
	return d.refuseOurs(next, td)
}
