package svidfiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// Command reloads a program by running another, without a shell.
type Command struct {
	Args    []string // the program first
	Timeout time.Duration
	Output  io.Writer // receives its standard output and standard error
}

// Reload runs the command, without the PKCS#12 password and systemd's NOTIFY_SOCKET in its environment. At the timeout
// it kills the command's process group.
func (c Command) Reload(ctx context.Context, _ time.Time) error {
	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	cmd := exec.CommandContext(limited, c.Args[0], c.Args[1:]...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, PasswordEnv+"=") || strings.HasPrefix(v, "NOTIFY_SOCKET=")
	})
	cmd.Stdout = c.Output
	if log, ok := c.Output.(interface{ ForChild() io.Writer }); ok {
		cmd.Stdout = log.ForChild()
	}
	cmd.Stderr = cmd.Stdout
	cmd.WaitDelay = time.Second
	killGroupOnCancel(cmd)
	switch err := cmd.Run(); {
	case err == nil || errors.Is(err, exec.ErrWaitDelay): // it succeeded, and left a daemon that shares its output
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case limited.Err() != nil:
		return fmt.Errorf("%s was killed after %s; see --reload-timeout", c.Args[0], text.FlagValue(c.Timeout))
	default:
		return fmt.Errorf("%s: %w", c.Args[0], err)
	}
}
