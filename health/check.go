package health

import (
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/text"
)

// Result is an answer other than good.
type Result = chanceryv1.GetStatusResponse_Problem

// Check examines a part of the server. It must not block.
type Check = func() []*Result

// The IDs of the unknown results that have a field of their own in a status.
const (
	retrying     = "retrying"
	NamingUnread = "naming.unread"
)

// Limits on what one check adds to a status.
const (
	maxCases     = 10
	maxCasesText = 3000
	maxRetryText = 500
)

// Bad returns one warning that lists the first few cases, or nothing if there are none.
func Bad(id, subject, predicate string, cases ...string) []*Result {
	list := text.Shorten(strings.Join(text.First(cases, maxCases), "; "), maxCasesText)
	if list == "" {
		return nil
	}
	return []*Result{{Id: id, Subject: subject, Text: predicate + ": " + list}}
}

// Unknown is like Bad, for cases of which a check cannot tell something.
func Unknown(what string, cases ...string) []*Result {
	all := Bad("", "", what, cases...)
	for _, r := range all {
		r.Unknown = true
	}
	return all
}

// Cause returns the cases of a result of Bad, or "" if there is none.
func Cause(results ...*Result) (cases string) {
	if len(results) > 0 {
		_, cases, _ = strings.Cut(results[0].GetText(), ": ")
	}
	return cases
}

// Retrying returns an unknown result for each of the first few failures, which may still pass by themselves.
func Retrying(failures ...string) (all []*Result) {
	for _, why := range failures[:min(len(failures), maxCases)] {
		all = append(all, &Result{Id: retrying, Unknown: true, Text: text.Shorten(why, maxRetryText)})
	}
	return all
}

// StatusOf runs checks, and returns a status with only their results. Those that commands read from a field of their own
// go there.
func StatusOf(checks ...Check) *chanceryv1.GetStatusResponse {
	var results []*Result
	for _, check := range checks {
		results = append(results, check()...)
	}
	status := new(chanceryv1.GetStatusResponse)
	for _, r := range results {
		switch id := r.GetId(); {
		case id == retrying:
			status.Retrying = append(status.Retrying, r.GetText())
		case id == NamingUnread:
			status.NamingUnread = true
		case r.GetUnknown():
			status.Unknown = append(status.Unknown, r)
		case id == "signing.failing":
			status.SigningError = Cause(r)
		case id == "publishing.failing":
			status.PublishingError = Cause(r)
		case id == "naming.failing":
			status.NamingError = Cause(r)
		case id == "mesh.failing":
			status.MeshError = Cause(r)
			fallthrough
		default:
			status.Problems = append(status.Problems, r)
		}
	}
	return status
}
