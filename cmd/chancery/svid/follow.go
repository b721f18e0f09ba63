package svid

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/sds/svidfiles"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file runs `svid fetch` and `svid watch` for X.509-SVIDs. Each response of the agent becomes a job, which writes
// the files, prints the SVID, reloads the program that reads the files, and acknowledges the result to the agent.
// Rotations wait for that acknowledgment.

// watcher adapts two functions to workloadapi.X509ContextWatcher.
type watcher struct {
	update func(*workloadapi.X509Context)
	fail   func(error)
}

// OnX509ContextUpdate implements workloadapi.X509ContextWatcher.
func (w watcher) OnX509ContextUpdate(c *workloadapi.X509Context) { w.update(c) }

// OnX509ContextWatchError implements workloadapi.X509ContextWatcher. The client retries by itself.
func (w watcher) OnX509ContextWatchError(err error) {
	if status.Code(err) != codes.Canceled {
		w.fail(err)
	}
}

func warn(stderr io.Writer, err error) { fmt.Fprintf(stderr, "chancery: %v\n", err) }

// fetch handles one response. It watches until that is done, because an acknowledgment needs the open stream.
func (f *flags) fetch(ctx context.Context, out, stderr io.Writer) error {
	client, addr, err := f.connectX509()
	if err != nil {
		return err
	}
	defer client.Close()
	s := &sink{flags: f, out: out, stderr: stderr}
	defer s.close()
	// Once this process has an SVID, rotations wait for it, so a directory in use is refused first. A missing one is
	// created only when there is something to write.
	if _, err := os.Stat(f.write); err == nil {
		if err := s.open(); err != nil {
			return err
		}
	}
	stream, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	timeout := time.AfterFunc(fetchTimeout, func() { stop(context.DeadlineExceeded) })
	defer timeout.Stop()
	handled := false
	var revoked error // set if the latest response's SVID is revoked; fetch then waits for a new one
	_ = client.Watch(stream, watcher{fail: stop, update: func(c *workloadapi.X509Context) {
		if handled {
			return
		}
		r := response{c, f.latest}
		if _, err := s.usable(r, func(error) {}); errors.As(err, new(*revokedError)) {
			if revoked == nil {
				timeout.Reset(renewalWait)
			}
			revoked = err
			return
		}
		handled = true
		timeout.Stop()
		defer stop(nil)
		err = s.job(ctx, r)()
	}})
	if handled {
		return err
	}
	return cmp.Or(ctx.Err(), revoked, explain(addr, cmp.Or(context.Cause(stream), context.Canceled)))
}

// watch handles each response until ctx is canceled.
func (f *flags) watch(ctx context.Context, out, stderr io.Writer) error {
	f.watching = true
	client, addr, err := f.connectX509()
	if err != nil {
		return err
	}
	defer client.Close()
	s := &sink{flags: f, out: out, stderr: stderr}
	if err := s.open(); err != nil {
		return err
	}
	defer s.close()
	following, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	run := func(job func() error) {
		if job == nil {
			return
		}
		if err := job(); err != nil {
			warn(stderr, err)
		}
	}
	// With --write, jobs run on another goroutine, so that a slow reload does not delay the stream. Only the latest
	// response matters, so a new job replaces one that is still waiting.
	if s.writer != nil {
		jobs := make(chan func() error, 1)
		wg.Go(func() { s.writer.Run(following, jobs) })
		run = func(job func() error) {
			select {
			case <-jobs:
			default:
			}
			jobs <- job
		}
	}
	received := false
	stream, end := f.untilGoodbye(ctx, client.Conn())
	defer end()
	err = client.Watch(stream, watcher{
		update: func(c *workloadapi.X509Context) {
			received = true
			run(s.job(following, response{c, f.latest}))
		},
		fail: func(err error) {
			if f.volume != nil { // the driver logs it
				f.report(errors.New("asking the agent: " + rpc.Cause(err)))
				return
			}
			reason := explain(addr, err)
			if received && status.Code(err) == codes.PermissionDenied {
				run(nil) // drop the waiting job, whose identity is gone
				reason = fmt.Errorf("the identity was withdrawn, and its last SVID will not be renewed: %w", reason)
			}
			warn(stderr, fmt.Errorf("%w; retrying", reason))
		},
	})
	if ctx.Err() != nil {
		return nil // an interrupt is the normal way to stop watching
	}
	return explain(addr, err)
}

// sink writes and prints responses.
type sink struct {
	*flags
	out, stderr io.Writer

	writer        *svidfiles.Writer // nil without --write
	ready         sync.Once         // tells systemd that the first files are written
	unready       *time.Timer       // triggers ready if no CRLs arrive
	reloaded      bool              // the program has been found running, so its pid file is the right one
	reloadFailure string            // the error of the last reload that has ended
	stopExpiry    func()            // cancels the warning that the SVID has expired
	crlWarning    *time.Timer       // delays the warning about crlProblem
	crlProblem    string            // the last result of checkCRLs, as text
	crlReaders    crlReaders
	reportedPID   int32 // the result of programPID in the last acknowledgment
}

func (s *sink) warn(err error) { warn(s.stderr, err) }

// open opens the directory of --write, unless there is none or it is open already.
func (s *sink) open() (err error) {
	if s.write != "" && s.writer == nil {
		s.writer, err = svidfiles.Open(s.writerConfig())
	}
	return err
}

// writerConfig returns the writer's config, extended so that the last job runs again when the agent must learn of a
// change in the reads of crl.pem, or of the program's restart.
func (s *sink) writerConfig() svidfiles.Config {
	c := s.files
	outdated := c.Outdated
	c.Outdated = func() bool {
		return (outdated != nil && outdated()) || s.crlReaders.check(s.writer) != s.crlReaders.reported ||
			s.programPID() != s.reportedPID
	}
	return c
}

func (s *sink) close() {
	if s.stopExpiry != nil {
		s.stopExpiry()
	}
	if s.crlWarning != nil {
		s.crlWarning.Stop()
	}
	if s.unready != nil {
		s.unready.Stop()
	}
	if s.writer != nil {
		s.writer.Close()
	}
}

// usable returns the part of a response that the command may print or write.
func (s *sink) usable(all response, warn func(error)) (response, error) {
	r, err := all.choose(s.id, s.hint)
	if err == nil {
		r, err = s.keptFirst(r)
	}
	if err == nil {
		r, err = r.unexpired(warn)
	}
	if err == nil {
		r, err = r.unrevoked(s.watching, warn)
	}
	return r, err
}

// kept returns the index of the offered identity that goes into the files. A directory keeps the identity that it has,
// unless --id selects another.
func (s *sink) kept(offered []spiffeid.ID, origins *delivery.Origins) (int, error) {
	o := svidfiles.Offer{Paths: collect.Map(offered, spiffeid.ID.Path)}
	if s.hint == "" { // a hint has made the choice
		o.Registered = origins.GetRegistered()
		o.Machine = origins.GetMachine()
	}
	switch {
	case s.write == "" || s.id != "":
		return 0, nil
	case s.writer == nil: // the directory does not exist yet
		return s.files.First(o)
	}
	return s.writer.Choose(o)
}

// keptFirst makes the identity of the files the default one of a response.
func (s *sink) keptFirst(r response) (response, error) {
	ids := collect.Map(r.SVIDs, func(svid *x509svid.SVID) spiffeid.ID { return svid.ID })
	i, err := s.kept(ids, r.details.GetOrigins())
	if err != nil {
		return r, err
	}
	return r.with(slices.Concat(r.SVIDs[i:i+1], r.SVIDs[:i], r.SVIDs[i+1:])...), nil
}

// job returns the function that puts a response to use and reports the result to the agent. It may be called again
// after a failure, and prints the response only once.
func (s *sink) job(ctx context.Context, all response) func() error {
	shown := false
	ack := new(delivery.AcknowledgeRequest)
	use := func() error {
		if err := s.checkPod(all); err != nil { // first, so that the volume does not keep another's identity
			return err
		}
		r, err := s.usable(all, s.warn)
		if err != nil {
			return err
		}
		ack.SpiffeId = r.DefaultSVID().ID.String()
		ack.Probes = s.writeFlags.probes
		if s.watching {
			s.warnAtExpiry(r.DefaultSVID())
		}
		if err := s.store(ctx, r); err != nil {
			return err
		}
		ack.ShortCrls = s.shortfall()
		if !shown {
			err = s.show(s.out, r, s.watching)
			shown = err == nil
		}
		if s.writer == nil {
			return err
		}
		return cmp.Or(s.reload(ctx, all, ack), err)
	}
	return func() error {
		err := use()
		if errors.Is(err, svidfiles.ErrReloadPending) {
			return err
		}
		deferred, isDeferred := errors.AsType[*svidfiles.Deferred](err)
		if isDeferred {
			err = nil
		}
		s.report(err)
		ack.Error = ""
		ack.Unconfirmed = ""
		ack.Unsignaled = isDeferred && deferred.Fault
		// An acknowledgment has an error, or the reason why no program is known to use the files, or neither.
		switch {
		case errors.Is(err, svidfiles.ErrNotRunning) && s.reloaded: // it reads the files when it starts again
			ack.Unconfirmed = strings.ToValidUTF8(errors.Unwrap(err).Error(), "?")
		case err != nil:
			ack.Error = strings.ToValidUTF8(err.Error(), "?")
		case s.writer == nil:
			ack.Unconfirmed = "it only printed its SVID, for an unknown program"
		case isDeferred:
			ack.Unconfirmed = deferred.Why
		case !s.writer.Reloads():
			ack.Unconfirmed = "its writer reloads no program"
		default:
			s.reloaded = true
		}
		if s.writer != nil && ack.Unconfirmed == "" {
			ack.Unconfirmed = s.writer.Unread()
		}
		ack.Discarded = !s.watching && ack.SpiffeId == "" // it has chosen no identity
		ack.CrlGap = s.crlReaders.report(s.writer)
		s.reportedPID = s.programPID()
		ack.ProgramPid = s.reportedPID
		return cmp.Or(err, all.acknowledge(ctx, ack))
	}
}

// reload reloads the program. A reload command may hang until a newer response has arrived, and the agent ignores the
// result for an older one. So if the last reload has failed, that failure is reported for this response before the next
// attempt.
func (s *sink) reload(ctx context.Context, r response, ack *delivery.AcknowledgeRequest) error {
	if command, ok := s.files.Reloader.(svidfiles.Command); ok {
		if s.reloadFailure != "" {
			ack.Error = s.reloadFailure
			_ = r.acknowledge(ctx, ack) // the result of the reload follows
		}
		r.announceReload(ctx, command.Timeout)
	}
	err := s.writer.Reload(ctx)
	if err == nil {
		s.reloadFailure = ""
	} else if !errors.Is(err, svidfiles.ErrReloadPending) {
		s.reloadFailure = strings.ToValidUTF8(err.Error(), "?")
	}
	return err
}

// store writes the files, if --write is set.
func (s *sink) store(ctx context.Context, r response) error {
	if err := s.open(); err != nil || s.writer == nil {
		return err
	}
	svid := r.DefaultSVID()
	c := svidfiles.Content{
		Chain: svid.Certificates, Key: svid.PrivateKey, Roots: r.roots(s.federated),
		CRLs: pki.EncodeCRLs(r.fileCRLs()), Domains: r.Bundles.Bundles(),
	}
	if s.volume != nil {
		return s.storeVolume(ctx, r, c)
	}
	return s.writeFiles(r, c)
}

// writeFiles writes the content of a response, and checks its CRLs.
func (s *sink) writeFiles(r response, c svidfiles.Content) error {
	if err := s.writer.Write(c); err != nil {
		return err
	}
	if !c.NoCRLs {
		s.warnAboutCRLs(r.checkCRLs(s.federated, time.Now()))
		s.crlReaders.wrote(r, s.federated)
	}
	s.announce(len(c.CRLs) > 0 || c.NoCRLs)
	return nil
}

// announce reports a watcher's first files to systemd. It waits a moment for missing CRLs, without which the program
// may not start.
func (s *sink) announce(complete bool) {
	notify := func() {
		if err := process.NotifyReady(); err != nil {
			s.files.Warn(err)
		}
	}
	switch {
	case !s.watching:
	case complete:
		s.ready.Do(notify)
	case s.unready == nil:
		s.unready = time.AfterFunc(crlGrace, func() { s.ready.Do(notify) })
	}
}
