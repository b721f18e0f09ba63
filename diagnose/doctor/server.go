package doctor

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// checkedInstallation names the checks of status.Survey.
const checkedInstallation = "replicas, nodes and agents"

// exam holds the inputs and results of the checks of one server. The checks of an agent embed it, with nil settings.
type exam struct {
	settings *server.Settings
	config   string // path of the config file
	offline  bool   // --offline: do not contact the running server
	routine  bool   // repeated for the metrics, so the issuance log's many files are skipped
	now      time.Time

	state    *health.State // nil if nothing is known
	servers  diagnoses     // the reports of the replicas, which check themselves
	findings []health.Finding
	checked  []string // the names of the checks that ran; nil before they run

	recovered *document.Recovered // of the stored document, if this process has read it
}

// examineServer runs all checks. A failed check does not stop the others.
func examineServer(ctx context.Context, s *server.Settings, config string, offline bool, now time.Time) *status.Report {
	return (&exam{settings: s, config: config, offline: offline, now: now}).run(ctx)
}

// advice returns what is worth doing for a CA although nothing is wrong. ca may be nil.
func advice(ca *health.State, findings []health.Finding) (lines []string) {
	// With this finding, the agents already know a recovery key that the CA lacks, so a new one is the wrong remedy.
	agentsHaveOne := slices.ContainsFunc(findings, func(f health.Finding) bool {
		return f.ID == "recovery-key.differs"
	})
	if ca != nil && ca.Document != nil && ca.Document.RecoveryKey == "" && !agentsHaveOne {
		lines = append(lines, "This CA has no recovery key, so the thief of a server could give its clients the first "+
			"one. Create it with `chancery recovery-key create FILE`.")
	}
	return lines
}

// run makes all checks and returns the report. It asks the running server first, because the checks of this host use
// that server's state if there is one.
func (e *exam) run(ctx context.Context) *status.Report {
	r := e.askServer(ctx)
	if e.checked == nil { // the local server has not answered, or is this process
		e.check(ctx)
		r = status.NewReport(append(e.findings, r.Findings...))
		r.CA = e.state
	}
	r.Checked = e.checked
	r.Advice = append(advice(e.state, e.findings), r.Advice...)
	if r.Installation != nil {
		r.Checked = append(r.Checked, checkedInstallation)
		e.servers.addProductionAdvice(ctx, r)
	} else if e.offline {
		r.AddUnknown("the running server, other replicas and agents, because of --offline")
	}
	if e.isOtherUser() && r.Severity != health.OK {
		r.Advice = append(r.Advice, "Only root and the server's user can check everything. Run this with sudo.")
	}
	return r
}

// check runs the checks of this host.
func (e *exam) check(ctx context.Context) {
	e.checked = []string{"server"}
	for _, check := range []struct {
		name string
		run  func(context.Context)
	}{
		{"state", e.readState},
		{"chain, keys, logs and clusters", e.judge},
		{"trust domain", e.checkDomain},
		{"high-water mark", e.checkMark},
		{"issuer files", e.checkPlugged},
		{"roots.pem", e.checkRoots},
		{"audit log", e.checkAuditLog},
		{"issuance log", e.checkIssuanceLog},
		{"key locations", e.checkLocations},
		{"files", e.checkFiles},
		{"disks", e.checkDisks},
		{"clock", e.checkClock},
	} {
		check.run(ctx)
		e.checked = append(e.checked, check.name)
	}
}

// found adds a finding. problem is a format for args.
func (e *exam) found(id string, s health.Severity, subject, problem string, args ...any) {
	e.findings = append(e.findings, health.Found(id, s, subject, problem, args...))
}

// has reports whether there is already a finding with this ID and subject.
func (e *exam) has(id, subject string) bool {
	return slices.ContainsFunc(e.findings, func(f health.Finding) bool { return f.ID == id && f.Subject == subject })
}

// unchecked adds a finding that something could not be checked.
func (e *exam) unchecked(what string, err error) {
	e.findings = append(e.findings, health.Unchecked(what, err))
}

// askServer surveys the installation through the local admin socket. For the local server, it runs this process's
// checks instead of using the server's own. The report is empty if that server is not asked or does not answer.
func (e *exam) askServer(ctx context.Context) *status.Report {
	if e.offline || e.state != nil {
		return new(status.Report)
	}
	socket := e.settings.Storage.AdminSocket()
	e.servers.address = socket
	examine := func(ctx context.Context, conn *client.Conn, s *health.State) ([]health.Finding, error) {
		findings, err := e.servers.ask(ctx, conn, s)
		if conn.Relayed { // another replica, reached through the local server
			return findings, err
		}
		e.state = s
		e.check(ctx)
		return slices.Clone(e.findings), nil
	}
	survey, err := status.Survey(ctx, socket, examine)
	if err == nil {
		return survey
	}
	if f, ok := status.FindingOf(err, socket); ok {
		e.findings = append(e.findings, f)
	} else {
		e.unchecked("server", err)
	}
	return new(status.Report)
}

// judge adds the findings of the state, or reports that they could not be checked.
func (e *exam) judge(context.Context) {
	if e.state == nil {
		e.unchecked("chain and keys",
			errors.New("neither the server nor the state could be read; see the other findings"))
		return
	}
	e.findings = append(e.findings, health.Judge(e.state)...)
}

// checkRoots compares roots.pem with the trusted roots.
func (e *exam) checkRoots(context.Context) {
	path := e.settings.Storage.RootsFile()
	data, err := readSmall(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		e.found("roots-file.missing", health.Warning, path, "does not exist")
		return
	case err != nil:
		e.unchecked(path, err)
		return
	case e.state == nil:
		e.unchecked(path, errors.New("the trusted roots are unknown"))
		return
	}
	certs, err := trust.ParseCertificates(data)
	if err != nil {
		e.found("roots-file.differs", health.Warning, path, "does not contain certificates: %v", err)
		return
	}
	trusted := collect.Filter(e.state.Certs, func(c health.Certificate) bool {
		return c.Kind == health.KindRoot && c.State != "tainted"
	})
	for _, c := range trusted {
		if !slices.ContainsFunc(certs, func(x *x509.Certificate) bool { return bytes.Equal(x.Raw, c.DER) }) {
			e.found("roots-file.differs", health.Warning, path, "lacks root %s, which is trusted", c.ID)
		}
	}
	for _, x := range certs {
		if !slices.ContainsFunc(trusted, func(c health.Certificate) bool { return bytes.Equal(x.Raw, c.DER) }) {
			e.found("roots-file.differs", health.Warning, path, "contains root %x, which is not trusted here",
				pki.KeyID(x))
		}
	}
}

// checkAuditLog checks that a stopped server could write its audit log. A running one reports that itself.
func (e *exam) checkAuditLog(context.Context) {
	if e.running() {
		return
	}
	path := e.settings.AuditLog
	if err := canWrite(path); errors.Is(err, fs.ErrPermission) && e.isOtherUser() {
		e.unchecked("audit log "+path, err)
	} else if err != nil {
		e.found("audit-log.unusable", health.Critical, "audit log "+path, "cannot be written: %v", err)
	}
}

// checkIssuanceLog checks a stopped server's issuance log against the authority document. A running one reports that
// itself.
func (e *exam) checkIssuanceLog(context.Context) {
	dir := e.settings.IssuanceLog
	if e.running() {
		return
	}
	if dir == "" {
		if listed, _ := e.listedLog(""); listed.Key != "" {
			e.found("issuance-log.other", health.Critical, "issuanceLog",
				"is not set, and the authority document lists %s", listed.Key)
		}
		return
	}
	subject := "issuance log " + dir
	public, err := issuelog.PublicKey(dir)
	var data []byte
	if err == nil {
		data, err = issuelog.ReadSmall(filepath.Join(dir, issuelog.CheckpointFile))
	}
	var c *issuelog.Checkpoint
	if err == nil {
		c, err = issuelog.ParseCheckpoint(data, public)
	}
	switch _, hasEntry := e.listedLog(""); {
	case errors.Is(err, fs.ErrPermission):
		e.unchecked(subject, err)
		return
	case errors.Is(err, fs.ErrNotExist) && e.state == nil:
		e.unchecked(subject,
			errors.New("it does not exist, and it is not known whether the authority document lists it"))
		return
	case errors.Is(err, fs.ErrNotExist) && !hasEntry: // a new server creates it at its first start
		return
	case err != nil:
		e.found("issuance-log.unusable", health.Critical, subject, "cannot be opened: %v", err)
		return
	}
	listed, registered := e.listedLog(public)
	switch {
	case e.state == nil:
		e.unchecked(subject, errors.New("the log that the authority document lists is unknown"))
		return
	case !registered: // it registers at its first start
	case listed.Key == "":
		e.found("issuance-log.other", health.Critical, subject,
			"is not listed in the authority document yet: run `chancery authority init` once")
	case listed.Key != public:
		e.found("issuance-log.other", health.Critical, subject, "is %s, and the authority document lists %s", public,
			listed.Key)
	}
	e.state.IssuanceLog = &health.IssuanceLog{Dir: dir, Size: c.Size, Covered: c.Size,
		Checkpoint: modTime(filepath.Join(dir, issuelog.CheckpointFile))}
}

// listedLog returns this server's entry among the issuance logs of the authority document, if it has one. public is the
// key of the server's own log, or empty if that is unknown.
func (e *exam) listedLog(public string) (entry health.Log, registered bool) {
	if e.state == nil || e.state.Document == nil {
		return health.Log{}, false
	}
	// The entry is found by its key, or else by the replica's name, or else as the entry without a name.
	for _, mine := range []func(health.Log) bool{
		func(l health.Log) bool { return public != "" && l.Key == public },
		func(l health.Log) bool { return l.Replica == e.settings.Storage.Store().Replica() && !l.Dead },
		func(l health.Log) bool { return l.Replica == "" && !l.Dead },
	} {
		if i := slices.IndexFunc(e.state.Document.Logs, mine); i >= 0 {
			return e.state.Document.Logs[i], true
		}
	}
	return health.Log{}, false
}

// checkMark compares the stored document with this server's high-water mark, to detect a rollback.
func (e *exam) checkMark(context.Context) {
	path := e.settings.Storage.Store().MarkFile()
	if e.running() {
		return
	}
	subject := "high-water mark " + path
	if e.state == nil || e.state.Document == nil {
		e.unchecked(subject, errors.New("the version of the stored document is unknown"))
		return
	}
	sealer, err := keys.LoadSealer(e.settings.State.SealingKey)
	if err != nil {
		e.unchecked(subject, err)
		return
	}
	m, err := replica.ReadHighWaterMark(path, e.settings.Storage.Domain(), sealer)
	entry, _ := e.listedLog("")
	switch {
	case errors.Is(err, fs.ErrPermission):
		e.unchecked(subject, err)
	case errors.Is(err, fs.ErrNotExist):
		if entry.Replica != "" { // a server without an entry, or with an unnamed one, has no mark
			e.found("mark.unusable", health.Critical, subject,
				"is missing, and the authority document lists this server, %s", e.settings.Storage.Store().Replica())
		}
	case err != nil && e.settings.Storage.MarkPredatesRecovery(e.recovered, sealer):
		// A mark from before a recovery is expected to be unusable.
	case err != nil:
		e.found("mark.unusable", health.Critical, subject, "cannot be used: %v", err)
	case e.state.Document.Version < m.Version:
		e.found("state.rolled-back", health.Critical, e.stateName(),
			"has version %d of the document, and this server has seen version %d", e.state.Document.Version, m.Version)
	}
}

// running reports whether e.state comes from a running server, and not from the store.
func (e *exam) running() bool { return e.state != nil && e.state.Running }

// checkLocations reports secrets that are stored beside the keys that they protect, and state on a tmpfs.
func (e *exam) checkLocations(context.Context) {
	c := e.settings.Config
	if dir := filepath.Dir(c.State.SQLite); c.State.SQLite != "" && within(c.State.SealingKey, dir) {
		e.found("sealing-key.beside-state", health.Warning, "sealing key "+c.State.SealingKey,
			"is in the state directory, %s", dir)
	}
	if c.Keys.Dir != "" && within(c.Keys.PassphraseFile, c.Keys.Dir) {
		e.found("passphrase.beside-keys", health.Warning, "passphrase "+c.Keys.PassphraseFile,
			"is in the key directory, %s", c.Keys.Dir)
	}
	for _, p := range []struct{ what, path string }{
		{"state", c.State.SQLite}, {"audit log", c.AuditLog}, {"issuance log", c.IssuanceLog},
		{"key directory", c.Keys.Dir}, {"high-water mark", e.settings.Storage.Store().MarkFile()},
	} {
		if p.path == "" {
			continue
		}
		if volatile, err := isVolatile(p.path); err != nil {
			e.unchecked("file system of "+p.path, err)
		} else if volatile {
			e.found("place.volatile", health.Warning, p.what+" "+p.path, "is on a tmpfs")
		}
	}
}

// within reports whether a path is in or below a directory, after resolving symbolic links where possible.
func within(path, dir string) bool {
	rel, err := filepath.Rel(resolveLinks(dir), resolveLinks(path))
	return err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+string(filepath.Separator))
}

// resolveLinks resolves the symbolic links in a path, as far as the path exists.
func resolveLinks(path string) string {
	if r, err := filepath.EvalSymlinks(path); err == nil {
		return r
	}
	if r, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil { // the file may not exist
		return filepath.Join(r, filepath.Base(path))
	}
	return path
}

// maxClockSkew is how far in the future a timestamp may be, to allow for network file systems.
const maxClockSkew = 5 * time.Minute

// checkClock reports timestamps in the future. Package health reports certificates that are not yet valid.
func (e *exam) checkClock(context.Context) {
	c := e.settings.Config
	for _, path := range []string{c.State.SQLite, c.State.SQLite + "-wal", e.settings.Storage.Store().MarkFile(),
		c.AuditLog,
		filepath.Join(c.IssuanceLog, issuelog.CheckpointFile)} {
		if t := modTime(path); t != nil && t.Sub(e.now) > maxClockSkew {
			e.found("clock.behind", health.Warning, "clock", "is at %s, and %s was written at %s", text.Time(e.now), path,
				text.Time(*t))
			return
		}
	}
	if e.state != nil && e.state.Document != nil && e.state.Document.Created != nil &&
		e.state.Document.Created.Sub(e.now) > maxClockSkew {
		e.found("clock.behind", health.Warning, "clock", "is at %s, and the authority document was changed at %s",
			text.Time(e.now), text.Time(*e.state.Document.Created))
	}
}

// userName returns a user's name for messages.
func userName(uid uint32) string { return strings.TrimPrefix(process.UserName(uid), "unix:") }
