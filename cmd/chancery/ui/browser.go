package ui

import (
	"fmt"
	"html"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
)

// openBrowser starts the default browser on the URL, and returns a function that cleans up. Other users can read a
// process's arguments, so the browser is given a private file that redirects to the URL.
func openBrowser(url string, failed func(error)) (cleanup func()) {
	dir, err := os.MkdirTemp("", "chancery-ui-")
	if err != nil {
		failed(err)
		return func() {}
	}
	file := filepath.Join(dir, "open.html")
	page := fmt.Sprintf(`<!doctype html><title>Chancery</title><meta http-equiv="refresh" content="0;url=%s">`,
		html.EscapeString(url))
	if err := os.WriteFile(file, []byte(page), 0o600); err != nil {
		failed(err)
	} else {
		go func() { // an opener may run for as long as the browser does
			if err := opener(file).Run(); err != nil {
				failed(err)
			}
		}()
	}
	return func() { os.RemoveAll(dir) }
}

// opener returns the command that opens a file. Tests replace it.
var opener = func(file string) *exec.Cmd {
	switch runtime.GOOS {
	case "darwin":
		return exec.Command("open", file)
	case "windows":
		return exec.Command("rundll32", "url.dll,FileProtocolHandler", file)
	}
	return exec.Command("xdg-open", file)
}
