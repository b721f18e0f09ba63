package client

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
)

func TestPacing(t *testing.T) {
	refused, err := status.New(codes.ResourceExhausted, "busy").WithDetails(
		&errdetails.ErrorInfo{Reason: "BUSY"}, &errdetails.RetryInfo{RetryDelay: durationpb.New(20 * time.Second)})
	if err != nil {
		t.Fatal(err)
	}
	down := errors.New("connection refused")
	for range 200 { // of random draws
		var p pacing
		step := func(what string, err error, lived, least, most time.Duration, says bool) {
			t.Helper()
			wait, say := p.after(err, lived)
			if wait < least || wait > most || (say != "") != says {
				t.Fatalf("%s: waits %s and says %q; want %s to %s, and to say something: %v", what, wait, say, least, most, says)
			}
		}
		step("first", down, 0, 250*time.Millisecond, 750*time.Millisecond, true)
		step("second", down, 0, 500*time.Millisecond, 1500*time.Millisecond, true)
		for range 10 {
			p.after(down, 0)
		}
		step("long down", down, 0, 2*time.Second, 6*time.Second, true)
		denied := &Refused{Code: codes.Unauthenticated}
		for range 10 {
			p.after(denied, 0)
		}
		step("long denied", denied, 0, 30*time.Second, 90*time.Second, true)
		step("ended after long", down, time.Hour, 250*time.Millisecond, 750*time.Millisecond, true)
		step("refused", refusedBy(refused.Err()), 0, 20*time.Second, 22*time.Second, true)
	}
}

// Responses can arrive out of order. An older checkpoint is not a rollback if its call began before the newer one was
// seen, but it is if the call began afterwards.
func TestD21OvertakenCheckpointIsNoAlarm(t *testing.T) {
	secret, _, err := note.GenerateKey(rand.Reader, "log.test/one")
	if err != nil {
		t.Fatal(err)
	}
	signer, err := note.NewSigner(secret)
	if err != nil {
		t.Fatal(err)
	}
	checkpoint := func(size int, root string) []string {
		sum := sha256.Sum256([]byte(root))
		text, err := note.Sign(&note.Note{Text: fmt.Sprintf("log.test/one\n%d\n%s\n", size, base64.StdEncoding.EncodeToString(sum[:]))}, signer)
		if err != nil {
			t.Fatal(err)
		}
		return []string{string(text)}
	}
	var log bytes.Buffer
	c := New(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	early := c.Witness.seen()
	stream := c.Witness.seen()
	c.Witness.seeCheckpoints(checkpoint(11, "b"), stream)
	c.Witness.seeCheckpoints(checkpoint(10, "a"), early) // out of order
	c.Witness.seeCheckpoints(checkpoint(12, "c"), c.Witness.seen())
	c.Witness.seeCheckpoints(checkpoint(11, "b"), stream) // out of order, and unchanged on its own stream
	if log.Len() > 0 || c.Witness.Checkpoints()[0] != checkpoint(12, "c")[0] {
		t.Errorf("kept is %q; log: %s", c.Witness.Checkpoints(), &log)
	}
	c.Witness.seeCheckpoints(checkpoint(12, "other"), early)
	if !strings.Contains(log.String(), "root hash at size 12") {
		t.Errorf("another root at the same size, in an overtaken answer: %s", &log)
	}
	log.Reset()
	c.Witness.seeCheckpoints(checkpoint(11, "b"), c.Witness.seen())
	if !strings.Contains(log.String(), "the log has 11 entries; it had 12 before") {
		t.Errorf("a call that began after 12 was seen: %s", &log)
	}
}

// A server's checkpoints of other servers' logs may be stale, so a client that switches servers may have seen newer
// ones. An older checkpoint of the server's own log raises an alarm, as does a different root hash at the same size
// from any server.
func TestD21CheckpointOfAnotherServersLog(t *testing.T) {
	checkpoint := func(log string, size int, root string) string {
		secret, _, err := note.GenerateKey(zeros{}, log)
		if err != nil {
			t.Fatal(err)
		}
		signer, err := note.NewSigner(secret)
		if err != nil {
			t.Fatal(err)
		}
		sum := sha256.Sum256([]byte(root))
		text, err := note.Sign(&note.Note{Text: fmt.Sprintf("%s\n%d\n%s\n", log, size, base64.StdEncoding.EncodeToString(sum[:]))}, signer)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	var log bytes.Buffer
	c := New(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	c.Witness.seeCheckpoints([]string{checkpoint("a", 11, "x"), checkpoint("b", 7, "y")}, c.Witness.seen()) // from server a
	atB := c.Witness.seen()
	c.Witness.seeCheckpoints([]string{checkpoint("b", 9, "z"), checkpoint("a", 10, "w")}, atB)
	c.Witness.seeCheckpoints([]string{checkpoint("b", 9, "z"), checkpoint("a", 11, "x")}, atB)
	c.Witness.seeCheckpoints([]string{checkpoint("a", 11, "x"), checkpoint("b", 8, "v")}, c.Witness.seen()) // from server a again
	if log.Len() > 0 || len(c.Witness.Checkpoints()) != 2 || c.Witness.Checkpoints()[0] != checkpoint("a", 11, "x") || c.Witness.Checkpoints()[1] != checkpoint("b", 9, "z") {
		t.Errorf("kept is %q; log: %s", c.Witness.Checkpoints(), &log)
	}
	for _, tc := range []struct {
		texts []string
		want  string
	}{
		{[]string{checkpoint("a", 10, "w"), checkpoint("b", 9, "z")}, "the log has 10 entries; it had 11 before"},
		{[]string{checkpoint("b", 9, "z"), checkpoint("a", 11, "other")}, "root hash at size 11"},
	} {
		log.Reset()
		if c.Witness.seeCheckpoints(tc.texts, c.Witness.seen()); !strings.Contains(log.String(), tc.want) {
			t.Errorf("the log says %q; want %q", log.String(), tc.want)
		}
	}
}

// zeros is a source of zero bytes, for deterministic keys.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }
