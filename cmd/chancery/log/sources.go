package log

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminapi/operator"
	"github.com/chancery-project/chancery/server/adminflags"
)

// sources are the logs that a command reads: directories, else the log in a config, else those of running servers.
type sources struct {
	dirs       []string
	server     adminflags.Flags
	extensions []server.Extension // for the config

	replicas *replicas // once connected
	unasked  []error   // the replicas whose agents `log audit` could not list
}

func (s *sources) add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&s.dirs, "log", nil, "log directory; repeat for each replica")
	cmd.Flags().StringVarP(&s.server.Config, "config", "c", "",
		"config file of a server whose log to read, instead of --log")
	s.server.AddSocket(cmd)
}

// remote reports whether the logs are read through running servers.
func (s *sources) remote() bool {
	return s.server.Socket != "" && s.server.Config == "" && len(s.dirs) == 0
}

// preferServer replaces a config with the socket of its running server, if other replicas may have logs too.
func preferServer(ctx context.Context, f *adminflags.Flags, extensions []server.Extension) {
	settings, err := server.Load(f.Config, extensions)
	if err != nil || f.Socket != "" || !settings.Storage.Store().Shared() {
		return
	}
	if socket := settings.Storage.AdminSocket(); client.Probe(ctx, socket) == nil {
		f.Socket = socket
		f.Config = ""
	}
}

// exclusive fails if both files and an address are given. Only `log audit` has a use for both.
func (s *sources) exclusive() error {
	if s.server.Socket != "" && !s.remote() {
		return errors.New("--admin cannot be combined with -c or a log directory")
	}
	return nil
}

func (s *sources) connect(ctx context.Context) (_ *replicas, err error) {
	if s.replicas == nil {
		s.replicas, err = dialReplicas(ctx, s.server.Socket)
	}
	return s.replicas, err
}

func (s *sources) close() { s.replicas.close() }

// reader is one issuance log, in a directory or on a server.
type reader interface {
	// publicKey returns the key that verifies the log's checkpoints.
	publicKey() string
	search(ctx context.Context, q *adminv1.SearchLogRequest, each func(verify.Found) error) error
	// prove returns a verified proof, or verify.ErrNotLogged.
	prove(ctx context.Context, serial string) (*verify.Proof, error)
}

// originOf returns the name of the log with a public key.
func originOf(publicKey string) string {
	origin, _, _ := strings.Cut(publicKey, "+")
	return origin
}

// directory is a log on this machine.
type directory struct{ *verify.Reader }

func (d directory) publicKey() string { return d.PublicKey }

func (d directory) search(ctx context.Context, q *adminv1.SearchLogRequest, each func(verify.Found) error) error {
	return operator.Search(ctx, d.Reader, q, each)
}

func (d directory) prove(ctx context.Context, serial string) (*verify.Proof, error) {
	return d.Prove(ctx, serial)
}

// incomplete returns an error that lists the unread logs, or nil if there are none.
func incomplete(missing []error) error {
	if len(missing) == 0 {
		return nil
	}
	words := collect.Map(missing, error.Error)
	return cli.Exitf(2, "INCOMPLETE: not all logs could be read: %s",
		strings.Join(words, "; "))
}

// open returns a reader for each readable log, and an error for each of the others.
func (s *sources) open(ctx context.Context) (readers []reader, missing []error, err error) {
	keys := map[string]string{} // by directory; with -c, the keys come from the authority document
	dirs := s.dirs
	if len(dirs) == 0 {
		preferServer(ctx, &s.server, s.extensions)
	}
	switch {
	case s.remote():
		all, err := s.connect(ctx)
		if err != nil {
			return nil, nil, err
		}
		logs, missing, err := all.logs()
		for _, l := range logs {
			readers = append(readers, l)
		}
		return readers, missing, err
	case s.server.Config != "" && len(dirs) > 0:
		return nil, nil, errors.New("--log and -c are mutually exclusive")
	case s.server.Config != "":
		if dirs, missing, err = s.listed(ctx, keys); err != nil {
			return nil, nil, err
		}
	case len(dirs) == 0:
		return nil, nil, errors.New(
			"no log specified: use --log DIR, -c FILE or --admin ADDRESS, or set CHANCERY_CONFIG")
	}
	for _, dir := range dirs {
		r, err := verify.OpenReader(dir, keys[dir])
		if err != nil {
			missing = append(missing, err)
			continue
		}
		readers = append(readers, directory{r})
	}
	return readers, missing, nil
}

// listed returns the directory of the configured log. It adds that log's public key, from the authority document, to
// keys. The other replicas' logs in the document are reported as missing.
func (s *sources) listed(ctx context.Context, keys map[string]string) (dirs []string, missing []error, err error) {
	settings, err := server.Load(s.server.Config, s.extensions)
	if err != nil {
		return nil, nil, err
	}
	if settings.IssuanceLog == "" {
		return nil, nil, fmt.Errorf("config %s: issuanceLog is not set", s.server.Config)
	}
	listed, err := server.Target{Settings: settings}.ListedLogKeys(ctx)
	if err != nil {
		return nil, nil, err
	}
	own, err := issuelog.PublicKey(settings.IssuanceLog)
	for _, key := range listed {
		switch {
		case err == nil && key == own:
			dirs = []string{settings.IssuanceLog}
			keys[settings.IssuanceLog] = key
		case key == "":
			missing = append(missing, errors.New("the authority document lists a replica without an issuance log"))
		default:
			missing = append(missing, fmt.Errorf("log %s, which the authority document lists, is not at %s", key,
				settings.IssuanceLog))
		}
	}
	return dirs, missing, nil
}

// prove returns a proof from the first log that has the serial.
func (s *sources) prove(ctx context.Context, serial string) (*verify.Proof, reader, error) {
	readers, missing, err := s.open(ctx)
	if err != nil {
		return nil, nil, err
	}
	var absent []error
	for _, r := range readers {
		p, err := r.prove(ctx, serial)
		switch {
		case err == nil:
			return p, r, nil
		case errors.Is(err, verify.ErrNotLogged):
			absent = append(absent, err)
		default:
			missing = append(missing, err)
		}
	}
	if err := incomplete(missing); err != nil {
		return nil, nil, err
	}
	return nil, nil, errors.Join(absent...)
}

// fullID completes the path of a SPIFFE ID with the trust domain of the server or of its config.
func (s *sources) fullID(ctx context.Context, id string) (string, error) {
	switch {
	case !strings.HasPrefix(id, "/"):
		return id, nil
	case s.remote():
		return cli.FullID(ctx, id, s.server.Path)
	case s.server.Config == "":
		return "", fmt.Errorf("a log directory does not tell the trust domain of %s; give the whole SPIFFE ID", id)
	}
	settings, err := server.Load(s.server.Config, s.extensions)
	if err != nil {
		return "", err
	}
	return "spiffe://" + settings.Storage.Domain().String() + id, nil
}

// search calls each for the matching entries of every log, in log order.
func (s *sources) search(ctx context.Context, q verify.Query, each func(reader, verify.Found) error) error {
	readers, missing, err := s.open(ctx)
	if err != nil {
		return fmt.Errorf("log search: %w", err)
	}
	id, err := s.fullID(ctx, q.SPIFFEID)
	if err != nil {
		return fmt.Errorf("log search: %w", err)
	}
	req := &adminv1.SearchLogRequest{SpiffeId: id, Since: rpc.Timestamp(q.Since)}
	if q.Serial != "" {
		req.Serials = []string{q.Serial}
	}
	for _, r := range readers {
		if err := r.search(ctx, req, func(f verify.Found) error { return each(r, f) }); err != nil {
			missing = append(missing, err)
		}
	}
	return incomplete(missing)
}
