package cli

import (
	"context"
	"os"

	"github.com/chancery-project/chancery/internal/process"
)

// The environment variables that select a server.
const (
	AdminEnv  = "CHANCERY_ADMIN"  // its admin address
	ConfigEnv = "CHANCERY_CONFIG" // the path of its config file
)

// Interruptible calls read and returns its result, but returns early if ctx is canceled. A read of a terminal cannot be
// canceled itself, so it is then left running.
func Interruptible(ctx context.Context, read func() ([]byte, error)) ([]byte, error) {
	var data []byte
	done := make(chan error, 1)
	go func() {
		var err error
		data, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		return data, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// IsRegular reports whether a file exists and is regular. A pipe can be read only once.
func IsRegular(file string) bool {
	info, err := os.Stat(file)
	return err == nil && info.Mode().IsRegular()
}

// Quote protects a word of a suggested command from the shell.
func Quote(word string) string { return process.Quote(word) }
