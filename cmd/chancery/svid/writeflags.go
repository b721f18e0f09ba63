package svid

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/sds/svidfiles"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// writeFlags are the flags that configure --write.
type writeFlags struct {
	formats              []string
	passwordFile         string
	mode, keyMode, group string
	pidFile, signal      string
	timeout              string
	probes               []string
}

func (w *writeFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringSliceVar(&w.formats, "format", []string{svidfiles.FormatPEM},
		"what --write writes beside bundle.pem and crl.pem: pem (svid.pem, svid_key.pem), combined "+
			"(svid_combined.pem), pkcs12 (keystore.p12, truststore.p12), bundlemap (bundle_map.json), or several")
	flags.StringVar(&w.passwordFile, "password-file", "",
		"file with the password of the PKCS#12 stores; default: the value of $"+svidfiles.PasswordEnv)
	flags.StringVar(&w.mode, "mode", "",
		"mode of the files without a key, at most 0644; default: 0600, or 0640 with --group")
	flags.StringVar(&w.keyMode, "key-mode", "",
		"mode of the files with a key, at most 0640; default: 0600, or 0640 with --group")
	flags.StringVar(&w.group, "group", "", "group of the files, by name or number")
	flags.StringVar(&w.pidFile, "pid-file", "", "signal the process in this file after the files change")
	flags.StringVar(&w.signal, "signal", "HUP", "signal for --pid-file")
	flags.StringVar(&w.timeout, "reload-timeout", "30s", "time limit of the reload command")
	flags.StringArrayVar(&w.probes, "probe", nil,
		"where the program listens, as [tls|postgres|mysql://][HOST:]PORT; the agent tests it before a rotation "+
			"switches the chain (repeatable)")
}

// reloadArgs is the Args of a command that takes a reload command after "--".
func reloadArgs(cmd *cobra.Command, args []string) error {
	if cmd.ArgsLenAtDash() == 0 {
		return nil
	}
	return cli.NoArgs(cmd, args)
}

// checkWrite validates the flags that select and write an SVID. command is the reload command.
func (f *flags) checkWrite(cmd *cobra.Command, command []string) (err error) {
	_, notID := spiffeid.FromString(f.id)
	isPath := strings.HasPrefix(f.id, "/") && spiffeid.ValidatePath(f.id) == nil
	if f.id != "" && notID != nil && !isPath {
		return fmt.Errorf("invalid --id %q: expected a SPIFFE ID, or a path such as /web", f.id)
	}
	w := &f.writeFlags
	writes := f.write != ""
	stores := writes && slices.Contains(w.formats, svidfiles.FormatPKCS12)
	for _, rule := range []struct {
		flags, needs string
		met          bool
	}{
		{"format mode key-mode group pid-file probe", "--write", writes},
		{"federated", "--write or -o pem", f.exportsKey()},
		{"password-file", "--write and --format pkcs12", stores},
		{"signal", "--pid-file", w.pidFile != ""},
		{"reload-timeout", "a reload command after --", len(command) > 0},
	} {
		for name := range strings.FieldsSeq(rule.flags) {
			if !rule.met && cmd.Flags().Changed(name) {
				return fmt.Errorf("--%s needs %s", name, rule.needs)
			}
		}
	}
	if !writes && len(command) > 0 {
		return errors.New("a reload command needs --write")
	}
	known := []string{svidfiles.FormatPEM, svidfiles.FormatCombined, svidfiles.FormatPKCS12, svidfiles.FormatBundleMap}
	unknown := func(format string) bool { return !slices.Contains(known, format) }
	if len(w.formats) == 0 || slices.ContainsFunc(w.formats, unknown) {
		return fmt.Errorf("invalid --format %q; use %s", strings.Join(w.formats, ","), strings.Join(known, ", "))
	}
	w.probes, err = ownProbes(w.probes)
	if err != nil {
		return fmt.Errorf("--probe: %w", err)
	}
	stderr := cmd.ErrOrStderr()
	f.files = svidfiles.Config{Dir: f.write, Formats: w.formats, Warn: func(err error) { warn(stderr, err) }}
	f.files.Access, err = svidfiles.ParseAccess(w.mode, w.keyMode, w.group)
	if err != nil {
		return err
	}
	f.files.Reloader, err = w.reloader(command, stderr)
	if err != nil {
		return err
	}
	if stores {
		f.files.Password, err = svidfiles.ReadPassword(w.passwordFile)
	}
	return err
}

// ownProbes validates the values of --probe, which must be on this host, and returns them in their canonical form.
func ownProbes(texts []string) (probes []string, _ error) {
	targets, err := tlsprobe.ParseAll(texts...)
	if err == nil && len(targets) == 0 && len(texts) > 0 { // such as an unset shell variable
		err = errors.New("it is empty; give the program's port")
	}
	for _, t := range targets {
		if _, notLocal := t.OnHost(); notLocal != nil {
			return nil, notLocal
		}
		probes = append(probes, t.String())
	}
	return probes, err
}

// reloader returns nil if no reload is configured.
func (w *writeFlags) reloader(command []string, output io.Writer) (svidfiles.Reloader, error) {
	switch {
	case w.pidFile != "" && len(command) > 0:
		return nil, errors.New("specify --pid-file or a reload command, not both")
	case w.pidFile != "":
		signal, err := svidfiles.ParseSignal(w.signal)
		return svidfiles.Signal{PIDFile: w.pidFile, Signal: signal}, err
	case len(command) == 0:
		return nil, nil
	}
	if _, err := exec.LookPath(command[0]); err != nil && strings.ContainsAny(command[0], " \t") {
		return nil, errors.New("the reload command runs without a shell; pass the program and each argument separately")
	} else if err != nil {
		return nil, fmt.Errorf("reload command: %w", err)
	}
	timeout, err := config.Duration("--reload-timeout", w.timeout)
	if err == nil && timeout < time.Millisecond {
		err = fmt.Errorf("invalid --reload-timeout %q: it must be positive", w.timeout)
	}
	return svidfiles.Command{Args: command, Timeout: timeout, Output: output}, err
}
