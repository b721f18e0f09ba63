package revoke

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
)

const web = "spiffe://cluster.local/ns/foo/sa/web"

// showRevoked prints the answer of a single server.
func showRevoked(out io.Writer, format string, q *chanceryv1.RevokeRequest, r *chanceryv1.RevokeResponse) error {
	return printRevoked(out, format, q, r, client.DeliveryOf(r))
}

func showList(out io.Writer, format string, r *chanceryv1.ListRevocationsResponse) error {
	return printList(out, format, r, client.DeliveryOf(r))
}

// TestD13IncompleteAnswersSaySo checks that revoking and listing exit with code 2 and give the cause if a log is
// missing or the result is delayed, in both output formats.
func TestD13IncompleteAnswersSaySo(t *testing.T) {
	missing := []string{"log cluster.local/chancery/log/20000000+aabbccdd+key of another replica cannot be reached from here"}
	q := &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: web}}
	for _, format := range []string{"text", "json"} {
		for name, print := range map[string]func(*bytes.Buffer) error{
			"revoke": func(b *bytes.Buffer) error {
				return showRevoked(b, format, q, &chanceryv1.RevokeResponse{MissingLogs: missing})
			},
			"delayed": func(b *bytes.Buffer) error {
				return showRevoked(b, format, q, &chanceryv1.RevokeResponse{Delayed: missing[0]})
			},
			"list": func(b *bytes.Buffer) error {
				return showList(b, format, &chanceryv1.ListRevocationsResponse{MissingLogs: missing})
			},
			"list delayed": func(b *bytes.Buffer) error {
				return showList(b, format, &chanceryv1.ListRevocationsResponse{Delayed: missing[0]})
			},
		} {
			var out bytes.Buffer
			err := print(&out)
			e, ok := errors.AsType[*cli.ExitError](err)
			if !ok || e.Code != 2 || !strings.Contains(err.Error(), "INCOMPLETE") || !strings.Contains(err.Error(), missing[0]) || out.Len() == 0 {
				t.Errorf("%s, %s: %v after %q", name, format, err, out.String())
			}
		}
	}
}

// TestD23AnswersNameWhoDoesNotEnforce checks that the output names the agents that do not enforce CRLs, and replaces
// terminal control characters in their text.
func TestD23AnswersNameWhoDoesNotEnforce(t *testing.T) {
	q := &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{Node: "east/n1", IssuedBefore: timestamppb.New(time.Unix(0, 0))}, DryRun: true}
	r := &chanceryv1.RevokeResponse{
		Count: 1001, Agents: 3, Acknowledged: 2, NotEnforcing: []string{"agent a at b: ALL\x1b[2J ignores CRLs"},
		Certificates: []*chanceryv1.RevokedCertificate{{Serial: "abcd", SpiffeId: web, Node: "east/n1", NotAfter: timestamppb.New(time.Unix(60, 0))}},
	}
	var out bytes.Buffer
	if err := showRevoked(&out, "text", q, r); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"DRY RUN: nothing was changed. Revoking node east/n1, issued before 1970-01-01T00:00:00Z would affect 1001 certificates.",
		"  abcd  " + web + "  node east/n1  until 1970-01-01T00:01:00Z\n", "  and 1000 more\n", "Agents: 3 connected to this server, 2 of them have the latest CRLs.",
		"Not enforced by:\n  - agent a at b: ALL\uFFFD[2J ignores CRLs\n", "close the open connections",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in\n%s", want, out.String())
		}
	}
	out.Reset()
	if err := showRevoked(&out, "json", q, r); err != nil {
		t.Fatal(err)
	}
	var back revokedJSON
	if err := json.Unmarshal(out.Bytes(), &back); err != nil || !back.DryRun || back.Count != 1001 || len(back.NotEnforcing) != 1 || back.Agents != 3 || back.MissingLogs == nil {
		t.Errorf("%v: %s", err, out.String())
	}
}

func TestBlockIsClaimedOnlyIfEveryReplicaHasConfirmedIt(t *testing.T) {
	q := &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: web}}
	for name, c := range map[string]struct {
		r       *chanceryv1.RevokeResponse
		claimed bool
		failure string
	}{
		"confirmed":            {&chanceryv1.RevokeResponse{Confirmed: true}, true, ""},
		"confirmed, CRLs full": {&chanceryv1.RevokeResponse{Confirmed: true, MissingLogs: []string{"no room"}}, true, "no room"},
		"unconfirmed":          {&chanceryv1.RevokeResponse{Unconfirmed: []string{"a", "b"}}, false, "replica b has not confirmed"},
	} {
		var out bytes.Buffer
		err := showRevoked(&out, "text", q, c.r)
		if strings.Contains(out.String(), "gets no new certificate") != c.claimed || (err == nil) != (c.failure == "") ||
			(err != nil && !strings.Contains(err.Error(), c.failure)) {
			t.Errorf("%s: %v after\n%s", name, err, out.String())
		}
	}
}

func TestListNamesUnconfirmedReplicasAndNothingElse(t *testing.T) {
	var out bytes.Buffer
	err := showList(&out, "text", &chanceryv1.ListRevocationsResponse{Unconfirmed: []string{"b"}})
	if err == nil || !strings.Contains(err.Error(), "replica b has not confirmed") || strings.Count(out.String(), "\n") != 2 {
		t.Errorf("%v after\n%s", err, out.String())
	}
}

func TestADryRunSaysWhichConnectionsClose(t *testing.T) {
	const promptly, gradually, never = "at both ends within 30 s", "over 15 s", "close no open connection"
	before := timestamppb.New(time.Unix(60, 0))
	for _, c := range []struct {
		predicate    *chanceryv1.Predicate
		reason, want string
	}{
		{&chanceryv1.Predicate{SpiffeId: web}, "superseded", promptly},
		{&chanceryv1.Predicate{Serial: "ab"}, "", promptly},
		{&chanceryv1.Predicate{Serial: "ab"}, "superseded", never},
		{&chanceryv1.Predicate{Node: "n1", IssuedBefore: before}, "", promptly},
		{&chanceryv1.Predicate{IssuedBefore: before}, "", never},
		{&chanceryv1.Predicate{IssuedBefore: before}, "keyCompromise", gradually},
	} {
		var out bytes.Buffer
		q := &chanceryv1.RevokeRequest{Predicate: c.predicate, Reason: c.reason, DryRun: true}
		err := showRevoked(&out, "text", q, new(chanceryv1.RevokeResponse))
		for _, text := range []string{promptly, gradually, never} {
			if err != nil || strings.Contains(out.String(), text) != (text == c.want) {
				t.Errorf("%v, reason %q: want only %q in\n%s%v", c.predicate, c.reason, c.want, &out, err)
			}
		}
	}
}

func TestListDoesNotDenyCertificatesThatAnotherRevocationCounts(t *testing.T) {
	for want, other := range map[string]*chanceryv1.Revocation{
		web + "  no certificates beyond those of other revocations": {Predicate: &chanceryv1.Predicate{Serial: "0a"}, Count: 1},
		web + "  no unexpired certificates":                         {Predicate: &chanceryv1.Predicate{SpiffeId: web + "2"}, Count: 1},
		web + "  no unexpired certificates ":                        {Predicate: &chanceryv1.Predicate{Serial: "0a"}},
	} {
		var out bytes.Buffer
		err := showList(&out, "text", &chanceryv1.ListRevocationsResponse{
			Revocations: []*chanceryv1.Revocation{{Predicate: &chanceryv1.Predicate{SpiffeId: web}}, other}})
		if err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%v; want %q in:\n%s", err, want, &out)
		}
	}
}
