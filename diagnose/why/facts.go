package why

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

type (
	answer      = adminv1.InspectWorkloadResponse
	certificate = adminv1.InspectedCertificate
)

// Facts are the input of a diagnosis.
type Facts struct {
	Request *adminv1.InspectWorkloadRequest
	Answers []*adminv1.InspectWorkloadResponse // one for each replica that answered
	Unasked []string                           // live replicas without an answer
	Errors  []string                           // why servers could not be asked
}

// inspection joins the answers about one pod or machine. The checks only read it.
type inspection struct {
	Facts
	now    time.Time      // the latest of the servers' clocks
	issued []*certificate // the certificates that the replicas issued for the subject, the newest first
}

func newInspection(f Facts) *inspection {
	in := &inspection{Facts: f}
	for _, a := range f.Answers {
		in.now = clock.Later(in.now, a.GetTime().AsTime())
		in.issued = append(in.issued, a.GetIssued()...)
	}
	slices.SortStableFunc(in.issued, func(a, b *certificate) int {
		return b.GetIssued().AsTime().Compare(a.GetIssued().AsTime())
	})
	return in
}

// pod returns the best description of the pod: one that the API server confirmed, if there is any.
func (in *inspection) pod() *adminv1.InspectedPod {
	for _, a := range in.Answers {
		if p := a.GetPod(); p.GetWatched() && p.GetLookupError() == "" {
			return p
		}
	}
	return in.Answers[0].GetPod()
}

// partial reports whether a replica that did not answer may know more.
func (in *inspection) partial() bool { return len(in.Unasked)+len(in.Errors) > 0 }

// on returns " on replica NAME" for a message, or "" if there is only one replica.
func (in *inspection) on(a *answer) string {
	if len(in.Answers) == 1 && !in.partial() {
		return ""
	}
	return " on replica " + a.GetReplica()
}

// describe names a certificate by its serial, its issuer and its expiry.
func (in *inspection) describe(c *certificate) string {
	issuer := ""
	verb := "expires"
	if id := c.GetIssuer(); len(id) > 0 {
		issuer = fmt.Sprintf("issuer %x, ", id[:min(len(id), 4)])
	}
	if in.expired(c) {
		verb = "expired"
	}
	return fmt.Sprintf("%x (%s%s %s)", c.GetSerial(), issuer, verb, text.Time(c.GetNotAfter().AsTime()))
}

func (in *inspection) expired(c *certificate) bool { return !in.now.Before(c.GetNotAfter().AsTime()) }
