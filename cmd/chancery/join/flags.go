package join

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/machine/join"
)

// TokenEnv names the environment variable that holds a join token. It is used if no flag gives a credential.
const TokenEnv = "CHANCERY_JOIN_TOKEN"

// Flags select the credential and the servers of an enrollment.
type Flags struct {
	// Token is a join token, or - for standard input. Add defines no flag for it: the command sets it from an argument
	// or a flag of its own.
	Token   string
	Servers []string

	tokenFile string
	method    methodFlags
}

// Add adds the flags to a command.
func (f *Flags) Add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.tokenFile, "token-file", "", "file that holds a join token")
	cmd.Flags().StringSliceVar(&f.Servers, "server", nil,
		"HOST:PORT of a server; may be repeated (default: those in the join token)")
	f.method.add(cmd)
}

// Given reports whether the flags or the environment name a credential.
func (f *Flags) Given() bool {
	return f.Token != "" || f.tokenFile != "" || f.method.given() || os.Getenv(TokenEnv) != ""
}

// Options reads the join token, if there is one, and returns the options for join.Join. The caller sets StateDir.
func (f *Flags) Options(stdin io.Reader) (o join.Options, err error) {
	o.Servers = f.Servers
	switch {
	case !f.Given():
		return o, errors.New("no credential: give a join token from `chancery join-token create`, or --method")
	case f.Token != "" && f.tokenFile != "":
		return o, errors.New("both a join token and --token-file were given; use one")
	case f.Token == "-":
		o.Token, err = readToken(stdin, "standard input")
	case f.Token != "":
		o.Token = f.Token
	case f.tokenFile != "":
		o.Token, err = ReadTokenFile("--token-file", f.tokenFile)
	case !f.method.given():
		o.Token = os.Getenv(TokenEnv)
	}
	if err != nil {
		return o, err
	}
	return o, f.method.apply(&o)
}

// ReadTokenFile reads a join token from the file that a flag names. Its errors never quote a token.
func ReadTokenFile(flag, path string) (string, error) {
	if _, err := join.ParseJoinToken(path); err == nil {
		return "", fmt.Errorf("%s takes the path of a file, not the token itself", flag)
	}
	file, err := infile.Open(path)
	if err != nil {
		return "", fmt.Errorf("reading the join token: %w", err)
	}
	defer file.Close()
	return readToken(file, path)
}

func readToken(r io.Reader, name string) (string, error) {
	data, err := io.ReadAll(io.LimitReader(r, 2*join.MaxJoinToken+4)) // enough for UTF-16
	if err != nil {
		return "", fmt.Errorf("reading the join token from %s: %w", name, err)
	}
	token, err := infile.Text(data)
	if err != nil {
		return "", fmt.Errorf("reading the join token from %s: %w", name, err)
	}
	token = strings.TrimSpace(token)
	if token == "" {
		return "", fmt.Errorf("%s is empty; expected a join token", name)
	}
	return token, nil
}
