package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy/gateway"
)

func addCertificateFlag(f *pflag.FlagSet, dirs *[]string) {
	f.StringArrayVar(dirs, "https-cert-dir", nil,
		"directory with tls.crt and tls.key, for the ports in the label "+gateway.HTTPSLabel+"; repeatable")
}

// writeCertificateSources writes a file for each certificate beside the bootstrap, and returns their paths.
func (b *bootstrapFlags) writeCertificateSources(stderr io.Writer) (paths []string, _ error) {
	switch n := len(b.certificates); {
	case n > gateway.MaxCertificates:
		return nil, fmt.Errorf("%d directories; the limit is %d", n, gateway.MaxCertificates)
	case n > 0 && (b.out == "" || b.out == "-"):
		return nil, errors.New("it needs --out, because Envoy reads further files beside the bootstrap")
	}
	for i, dir := range b.certificates {
		path, err := filepath.Abs(ads.CertificateSourceOf(b.out, i))
		if err == nil {
			err = writeCertificateSource(path, dir, stderr)
		}
		if err != nil {
			return nil, err
		}
		paths = append(paths, path)
	}
	return paths, nil
}

// writeCertificateSource writes the file at path from which Envoy learns of the certificate in dir. It checks the
// certificate first, because Envoy would become ready without it.
func writeCertificateSource(path, dir string, stderr io.Writer) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	pair, err := ads.LoadCertificate(dir)
	if err != nil {
		return err
	}
	if err := pair.CheckPeriod(dir); err != nil {
		fmt.Fprintf(stderr, "warning: %v; the proxy keeps an earlier certificate if it has one\n", err)
		if _, err := os.Stat(path); err == nil {
			return nil
		}
	}
	text, err := ads.CertificateSource(dir)
	if err = cmp.Or(err, os.MkdirAll(filepath.Dir(path), 0o755)); err != nil {
		return err
	}
	// An init container that installs its own rules is root, with the group of the sidecar that replaces this file.
	if os.Getuid() == 0 && os.Getgid() == capture.ProxyUID {
		if err := os.Chmod(filepath.Dir(path), 0o775); err != nil {
			return err
		}
	}
	return durable.Replace(path, text, 0o644) // a running Envoy notices only a rename
}

// certificateCheck checks the certificates of one proxy.
type certificateCheck struct {
	socket, bootstrap string
	dirs              []string
}

func (c *certificateCheck) addFlags(f *pflag.FlagSet, defaultSocket string) {
	f.StringVar(&c.socket, "socket", defaultSocket, "the agent's socket, for reporting on the certificates")
	f.StringVar(&c.bootstrap, "bootstrap", "", "the proxy's bootstrap file")
	addCertificateFlag(f, &c.dirs)
}

// run watches the certificates until ctx is canceled, and returns at once if there are none. mode is that of the files
// that it writes for Envoy.
func (c *certificateCheck) run(ctx context.Context, mode fs.FileMode, logger *slog.Logger) {
	watcher := ads.CertificateWatcher{Dirs: c.dirs, Mode: mode, Report: c.report, Logger: logger}
	for i := range c.dirs {
		watcher.Sources = append(watcher.Sources, ads.CertificateSourceOf(c.bootstrap, i))
	}
	if len(c.dirs) > 0 {
		watcher.Run(ctx)
	}
}

// report tells the agent of a problem with a certificate.
func (c *certificateCheck) report(ctx context.Context, problem string) error {
	conn, err := grpc.NewClient("unix:"+c.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	return ads.Complain(ctx, conn, problem)
}

func certificatesCommand(defaultSocket string) *cobra.Command {
	var c certificateCheck
	var logs cli.LogFlags
	cmd := &cobra.Command{
		Use: "certificates", Short: "Check a gateway's HTTPS certificates while its proxy runs", Args: cli.NoArgs,
		Long: "Passes each valid renewal on to the proxy, and reports an expired or unusable one to the agent. Run it\n" +
			"as Envoy's user, with the directories of `proxy bootstrap` in the same order. Injected pods need none.",
		Example: "  chancery proxy certificates --bootstrap envoy.json --https-cert-dir /etc/store-tls",
		RunE: func(cmd *cobra.Command, _ []string) error {
			logger, err := logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			if _, err := os.Stat(ads.CertificateSourceOf(c.bootstrap, len(c.dirs)-1)); err != nil {
				return errors.New("proxy certificates: give the --bootstrap that `proxy bootstrap` wrote, and each of " +
					"its --https-cert-dir")
			}
			c.run(cmd.Context(), 0o600, logger)
			return nil
		},
	}
	c.addFlags(cmd.Flags(), defaultSocket)
	logs.Add(cmd)
	return cmd
}
