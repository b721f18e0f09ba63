package registrations

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
)

func TestListsAreFilteredAndPaged(t *testing.T) {
	f := newFixture(t)
	f.create("/db", "a", "")
	f.create("/db/replica", "b", "")
	f.create("/web", "", "web")
	f.create("/db", "c", "")
	f.create("/cache", "a", "")
	type query = adminv1.ListRegistrationsRequest
	describe := func(resp *adminv1.ListRegistrationsResponse) string {
		all := []string{fmt.Sprint(resp.GetSkipped())}
		for _, r := range resp.GetRegistrations() {
			all = append(all, strings.TrimPrefix(r.GetSpiffeId(), "spiffe://td")+"@"+r.GetMachine()+r.GetGroup())
		}
		return strings.Join(append(all, fmt.Sprint(resp.GetOmitted())), " ")
	}
	for q, want := range map[*query]string{
		{SpiffeId: "spiffe://td/db"}:               "0 /db@a /db@c 0",
		{SpiffeId: "spiffe://td/db", Machine: "c"}: "0 /db@c 0",
		{SpiffeId: "spiffe://other/db"}:            "0 0",
		{SpiffeId: "/db"}:                          "0 0",
		{Search: "TD/DB uid:1"}:                    "0 /db@a /db/replica@b /db@c 0",
		{Search: "/db uid:2"}:                      "0 0",
		{Limit: 2}:                                 "0 /db@a /db/replica@b 3",
		{Limit: 2, Skip: 2}:                        "2 /web@web /db@c 1",
		{Limit: 2, Skip: 6}:                        "4 /cache@a 0",
		{Limit: 1<<32 - 1, Skip: 4}:                "4 /cache@a 0",
		{Limit: 1, Skip: 1, Search: "/db"}:         "1 /db/replica@b 1",
		{Limit: 2, Skip: 2, Search: "nothing"}:     "0 0",
	} {
		if got := describe(must(f.ListRegistrations(t.Context(), q))); got != want {
			t.Errorf("list %v: got %q, want %q", q, got, want)
		}
	}

	q := &query{SpiffeId: "spiffe://td/db", PageSize: 1}
	q.PageToken = must(f.ListRegistrations(t.Context(), q)).GetNextPageToken()
	if last := must(f.ListRegistrations(t.Context(), q)); describe(last) != "0 /db@c 0" || last.GetNextPageToken() != "" {
		t.Errorf("the second page of a filtered list is %v", last)
	}
	_, err := f.ListRegistrations(t.Context(), &query{Search: strings.Repeat("x", 2000)})
	wantError(t, err, "the limit is")
}
