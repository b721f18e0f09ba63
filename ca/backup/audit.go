package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Logged lists the changes since a time that an audit log records and that the restored document d lacks. It is for a
// restore whose store no longer has those changes. With an error, the list has what could be read.
//
// The log is not authenticated, and has failed commands too, so its records are only reported. The exception is a
// compromise: Logged taints the authorities of d that it concerns, because a false taint costs only a rotation. Logged
// also withdraws the target of a lost migration, which grants nothing.
func Logged(ctx context.Context, path string, since time.Time, d *document.Document) ([]string, error) {
	h := history{d, map[string]string{}}
	files, err := logFiles(path, since)
	for _, file := range files {
		err = errors.Join(err, readLog(ctx, file, func(r *audit.Record) {
			if !r.Time.Before(since) {
				h.add(r)
			}
		}))
	}
	return slices.Sorted(maps.Values(h.lost)), err
}

// segmentTime is the layout of the time in the name of a rotated audit log, such as
// audit.jsonl.20270109T001500.000Z.zst.
const segmentTime = "20060102T150405.000Z"

// logFiles returns the files that may have records since a time, oldest first. The file with the admin records of
// pruned segments comes first, so that the segments repeat its records in the right order.
func logFiles(path string, since time.Time) ([]string, error) {
	files := []string{path + ".admin"}
	entries, err := os.ReadDir(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		stamp, ours := strings.CutPrefix(e.Name(), filepath.Base(path)+".")
		rotated, err := time.Parse(segmentTime, strings.TrimSuffix(stamp, ".zst"))
		if ours && err == nil && !rotated.Before(since) {
			files = append(files, filepath.Join(filepath.Dir(path), e.Name()))
		}
	}
	return append(files, path), err
}

// readLog calls each for the records of a file that may concern the state. It skips what is not a regular file.
func readLog(ctx context.Context, path string, each func(*audit.Record)) error {
	if info, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || (err == nil && !info.Mode().IsRegular()) {
		return nil
	}
	f, err := sys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	var in io.Reader = f
	if strings.HasSuffix(path, ".zst") {
		z, err := zstd.NewReader(f, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8<<20))
		if err != nil {
			return err
		}
		defer z.Close()
		in = z
	}
	err = audit.EachLine(in, func(line []byte, _ int64) error {
		// Most records are about certificates, so the event is found without decoding the line.
		_, event, _ := bytes.Cut(line, []byte(`"event":"`))
		event, _, _ = bytes.Cut(event, []byte(`"`))
		var r audit.Record
		if slices.Contains([]audit.Event{audit.Admin, "enrolled", "purged"}, audit.Event(event)) &&
			json.Unmarshal(line, &r) == nil {
			each(&r)
		}
		return ctx.Err()
	})
	if err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	return nil
}

// These patterns match the Detail of the audit records that change the state. Each comment shows the form of the text,
// with the captured parts in capitals. TestRestoreNamesWhatItDrops checks them against a real log.
var (
	// machine NAME (UID ID)
	machineDetail = regexp.MustCompile(`^machine (\S+) \(UID (\S+)\)`)
	// machine evict [--block-subject] NAME
	evictDetail = regexp.MustCompile(`^machine evict(?: --block-subject)? (\S+)$`)
	// registration create ID: PATH on ..., or registration update OLD-ID to ID: PATH on ...
	createDetail = regexp.MustCompile(`^registration (?:create|update (\S+) to) (\S+): (/\S*) on `)
	// registration delete "ID"
	deleteDetail = regexp.MustCompile(`^registration delete "(\S+)"$`)
	// revoke PREDICATE (reason ...)
	revokeDetail = regexp.MustCompile(`^revoke ([^-].*) \(reason [^()]*\)$`)
	// restore SPIFFE-ID
	restoreDetail = regexp.MustCompile(`^restore (\S+)$`)
	// rotate start: rotation ID of the KIND, reason compromised
	compromiseDetail = regexp.MustCompile(`^rotate start: rotation (\S+) of the (\S+), reason compromised`)
	// trust migrate start: migration ID from DOMAIN to DOMAIN, ...
	migrateDetail = regexp.MustCompile(`^trust migrate start: migration (\S+) from (\S+) to (\S+), `)
	// trust import: bundle of DOMAIN, ...
	importDetail = regexp.MustCompile(`^trust import: bundle of (\S+), `)
	// bundle key PIN succeeds ...
	bundleKeyDetail = regexp.MustCompile(`^bundle key (\S+) succeeds \S+$`)
	// recovery key PIN
	recoveryDetail = regexp.MustCompile(`^recovery key (\S+)$`)
	// jwt taint "ID"
	jwtTaintDetail = regexp.MustCompile(`^jwt taint "(\S+)"$`)
)

// history follows an audit log, and holds the latest change of each object that a document lacks.
type history struct {
	d    *document.Document
	lost map[string]string // descriptions by object, such as "machine web-1"
}

// set replaces an object's earlier change with its latest one. The change is listed only if the document lacks it.
func (h history) set(object string, lacks bool, format string, args ...any) {
	delete(h.lost, object)
	if lacks {
		h.lost[object] = fmt.Sprintf(format, args...)
	}
}

// add compares one audit record with the document.
func (h history) add(r *audit.Record) {
	if r.Event != audit.Admin { // a machine has enrolled or was purged
		if f := machineDetail.FindStringSubmatch(r.Detail); f != nil {
			m := h.d.Machines[f[1]]
			loss := lostMachine + enrollAgain
			if m != nil {
				loss = lostMachineKey + replaceKey
			}
			h.set("machine "+f[1], r.Event == "enrolled" && (m == nil || m.UID != f[2]), loss, f[1])
		}
		return
	}
	if f := evictDetail.FindStringSubmatch(r.Detail); f != nil {
		h.set("machine "+f[1], h.d.Machines[f[1]] != nil, lostEviction, f[1])
	}
	if f := createDetail.FindStringSubmatch(r.Detail); f != nil {
		h.deleted(f[1]) // an update replaces the old ID; a creation has none
		h.set("registration "+f[2], h.d.Registrations[f[2]] == nil, lostRegistration+createAgain, f[2], f[3])
	}
	if f := deleteDetail.FindStringSubmatch(r.Detail); f != nil {
		h.deleted(f[1])
	}
	if f := importDetail.FindStringSubmatch(r.Detail); f != nil && h.d.Federated[f[1]] == nil {
		h.set("bundle "+f[1], true, lostBundle+importAgain, f[1])
	} else if f != nil { // Since is truncated to seconds, and set just after the record
		h.set("bundle "+f[1], h.d.Federated[f[1]].Since.Add(time.Second).Before(r.Time), lostBundleUpdate, f[1])
	}
	if f := migrateDetail.FindStringSubmatch(r.Detail); f != nil {
		h.migrated(f[1], &document.Migration{From: f[2], To: f[3]}, r.Time)
	}
	for _, s := range h.d.Domains {
		h.addTrust(s, r)
	}
}

// migrated handles the start of a migration to a trust domain that the document does not know. It adds the migration to
// the document as aborted, so that the bundle endpoint withdraws that domain's keys from federated peers.
func (h history) migrated(id string, m *document.Migration, at time.Time) {
	from, _ := trust.ParseDomain(m.From)
	to, _ := trust.ParseDomain(m.To)
	s := h.d.Of(from)
	if m.Check() != nil || s == nil || h.d.Of(to) != nil {
		return
	}
	r := document.Rotation{
		ID: document.Hash([]byte(id))[:16], Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "restore",
		Phase: document.PhasePrepare, Started: at, Since: at, Migration: m,
	}
	s.Past = append(s.Past, document.PastRotation{Ended: at, Outcome: document.OutcomeAborted, Rotation: r})
	h.set("migration to "+m.To, true, lostMigration, m.To, h.d.CurrentDomain(from))
}

// deleted handles the deletion of a registration, which is lost if the document still has the registration.
func (h history) deleted(id string) {
	delete(h.lost, "registration "+id)
	if h.d.Registrations[id] != nil {
		h.set("registration "+id, true, lostDeletion, id, h.d.Registrations[id].Path)
	}
}

// addTrust handles the records of revocations, taints, and new bundle keys and recovery keys.
func (h history) addTrust(s *document.DomainState, r *audit.Record) {
	revoked := func(what string) bool {
		return slices.ContainsFunc(s.Revocations, func(v document.Revocation) bool {
			return v.Restored == nil && v.Predicate.String() == what
		})
	}
	if f := revokeDetail.FindStringSubmatch(r.Detail); f != nil {
		h.set("revocation "+f[1], !revoked(f[1]), "the revocation of %s by %s at %s: revoke it again", f[1], r.Actor,
			text.Time(r.Time))
	}
	if f := restoreDetail.FindStringSubmatch(r.Detail); f != nil {
		h.set("revocation "+f[1], revoked(f[1]), lostRestoration, f[1])
	}
	if f := jwtTaintDetail.FindStringSubmatch(r.Detail); f != nil {
		k := s.JWTKeys.Get(f[1])
		h.set("JWT key "+f[1], k != nil && k.State != document.JWTTainted, "the taint of JWT key %s: taint it again",
			f[1])
	}
	if f := bundleKeyDetail.FindStringSubmatch(r.Detail); f != nil {
		h.set("bundle key", !slices.Contains(s.History().Pins(), f[1]), "the bundle key %s, and clients accept no "+
			"earlier one: import a later export, or see docs/operate/recovery.md#the-bundle-key-is-lost", f[1])
	}
	if f := recoveryDetail.FindStringSubmatch(r.Detail); f != nil {
		has := func(x endorsement.Statement) bool { return endorsement.PinOf(x.Recovery) == f[1] }
		h.set("recovery key", !slices.ContainsFunc(s.History(), has), "the recovery key %s, which clients still know: "+
			"name it again with `chancery recovery-key create FILE` and the same file", f[1])
	}
	if f := compromiseDetail.FindStringSubmatch(r.Detail); f != nil {
		known := (s.Rotation != nil && s.Rotation.ID == f[1]) ||
			slices.ContainsFunc(s.Past, func(p document.PastRotation) bool { return p.ID == f[1] })
		h.set("rotation "+f[1], !known && taintOlder(s, document.AuthorityKind(f[2]), r.Time),
			"the rotation of a COMPROMISED key at %s. The restored keys are marked as tainted, but sign again: import "+
				"a later export, or start the servers and follow `chancery status`", text.Time(r.Time))
	}
}

// taintOlder taints the authorities that existed when a key of a kind was declared compromised, and reports whether
// there are any. A root's compromise includes its issuers, and every compromise the JWT keys.
func taintOlder(s *document.DomainState, kind document.AuthorityKind, at time.Time) (found bool) {
	for _, a := range s.Authorities {
		if !a.Created.After(at) && (kind == document.KindRoot || a.Kind == document.KindIssuer) {
			s.Taint(a.Kind, a.ID, at)
			found = true
		}
	}
	for _, k := range s.JWTKeys.Published() {
		if !k.Created.After(at) {
			s.TaintJWTKey(k.ID, at)
		}
	}
	if found {
		s.Downstream.TaintJWTKeys()
	}
	return found
}
