package svidfiles

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/chancery-project/chancery/internal/infile"
)

// PasswordEnv is the environment variable that holds the PKCS#12 password if no file does.
const PasswordEnv = "CHANCERY_PKCS12_PASSWORD"

// maxTextFile limits password files and pid files.
const maxTextFile = 4096

// ReadPassword returns the PKCS#12 password from a file, or from the environment if path is empty.
func ReadPassword(path string) (string, error) {
	password := os.Getenv(PasswordEnv)
	source := "$" + PasswordEnv
	if path != "" {
		source = "--password-file " + path
		f, err := infile.OpenGuarded(path)
		if err != nil {
			return "", fmt.Errorf("--password-file: %w", err)
		}
		defer f.Close()
		if password, err = readText(f); err != nil {
			return "", fmt.Errorf("%s: %w", source, err)
		}
	} else if password == "" {
		return "", errors.New("--format pkcs12 needs a password; use --password-file or set " + PasswordEnv)
	}
	switch password = strings.TrimSpace(password); {
	case password == "":
		return "", fmt.Errorf("%s: the password is empty", source)
	case strings.ContainsAny(password, "\r\n"):
		return "", fmt.Errorf("%s: found several lines; expected only the password", source)
	case strings.ContainsFunc(password, func(r rune) bool { return r < ' ' || r > '~' }):
		return "", fmt.Errorf("%s: the password must be printable ASCII, because Java accepts no other", source)
	}
	return password, nil
}

// readText reads a short text file, without the surrounding white space.
func readText(r io.Reader) (string, error) {
	data, err := infile.ReadAll("the file", r, maxTextFile)
	if err == nil {
		data, err = infile.UTF8(data)
	}
	return strings.TrimSpace(string(data)), err
}
