package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// onTerminal returns what a command line prints on a terminal of a width.
func onTerminal(t *testing.T, width uint16, line string) string {
	t.Helper()
	master := pkitest.Must(os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0))
	defer master.Close()
	fd := int(master.Fd())
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Col: width, Row: 24}); err != nil {
		t.Fatal(err)
	}
	name := fmt.Sprintf("/dev/pts/%d", pkitest.Must(unix.IoctlGetInt(fd, unix.TIOCGPTN)))
	slave := pkitest.Must(os.OpenFile(name, os.O_RDWR|unix.O_NOCTTY, 0))
	go func() {
		defer slave.Close()
		run(t.Context(), strings.Fields(line), nil, slave, io.Discard)
	}()
	out, _ := io.ReadAll(master) // ends with EIO
	return strings.ReplaceAll(string(out), "\r\n", "\n")
}

func inPipe(t *testing.T, line string) string {
	var out strings.Builder
	run(t.Context(), strings.Fields(line), nil, &out, io.Discard)
	return out.String()
}

var colorCode = regexp.MustCompile("\x1b\\[\\d+m")

// terminalSite starts a server, and returns the flag that selects it.
func terminalSite(t *testing.T) (s *site, config string) {
	if testing.Short() {
		t.Skip("runs a server: not under -short")
	}
	t.Setenv("TERM", "xterm")
	t.Setenv("NO_COLOR", "")
	s = initialized(t, "")
	s.serve()
	return s, " -c " + s.path("server.yaml")
}

func TestVerdictsHaveColorOnlyOnATerminal(t *testing.T) {
	s, config := terminalSite(t)
	// The names are also verdicts, and must stay plain.
	s.write("error.yaml", `apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: denied, namespace: warning}
spec: {rules: [{to: [{operation: {methods: [get], notPaths: [/error]}}]}]}
`)
	policies := s.path("error.yaml")
	for line, painted := range map[string]string{
		"status --admin " + s.path("critical"): "31mcritical  ",
		"doctor --admin " + s.path("critical"): "31mcritical  ",
		"rotate plan --root" + config:          "3[23]mVerdict: it can start[^\x1b]*",
		"why critical" + config:                "31m(PROBLEM |[^\x1b]*critical[^\x1b]+)",
		"policy check " + policies:             "33mwarning [a-z-]+",
		"policy test ../../deploy/samples":     "32mpassed",
		"policy explain --plaintext --path /error --to warning/allowed:80 --labels a=b -f " + policies: "31mdenied",
	} {
		t.Setenv("TERM", "xterm")
		t.Setenv("NO_COLOR", "")
		got := onTerminal(t, 1000, line)
		rest := regexp.MustCompile("\x1b\\["+painted+"\x1b\\[0m").ReplaceAllString(got, "")
		if rest == got || strings.Contains(rest, "\x1b") {
			t.Errorf("%s: want color only for %q:\n%q", line, painted, got)
		}
		plain := []string{inPipe(t, line), onTerminal(t, 1000, line+" -o json")}
		t.Setenv("NO_COLOR", "0")
		plain = append(plain, onTerminal(t, 1000, line))
		t.Setenv("NO_COLOR", "")
		t.Setenv("TERM", "dumb")
		plain = append(plain, onTerminal(t, 1000, line))
		if slices.ContainsFunc(plain, colorCode.MatchString) {
			t.Errorf("%s has color in a pipe, in JSON, with NO_COLOR or with TERM=dumb: %q", line, plain)
		}
		if !strings.HasPrefix(line, "rotate") && colorCode.ReplaceAllString(got, "") != plain[0] { // a plan has times
			t.Errorf("%s: color changes the layout:\n%s\n%s", line, got, plain[0])
		}
	}
}

func TestNarrowTerminalsBreakNoWords(t *testing.T) {
	s, config := terminalSite(t)
	s.sh("chancery svid mint /a --write a" + config + "; chancery svid mint /ns/shop/sa/checkout --write b" + config)
	for _, line := range []string{"status", "status -v", "doctor", "svid list", "trust list", "why nobody"} {
		got := colorCode.ReplaceAllString(onTerminal(t, 80, line+config), "")
		t.Logf("%s:\n%s", line, got)
		for row := range strings.SplitSeq(got, "\n") {
			if len(row) > 80 && len(strings.Fields(row)) > 1 {
				t.Errorf("%s: the terminal would break %q", line, row)
			}
		}
	}
	process.Eventually(t, process.Timeout, "the issuance log has both subjects", func() error {
		if list := inPipe(t, "svid list"+config); strings.Count(list, "CN=") != 2 {
			return errors.New(list)
		}
		return nil
	})
	narrow := onTerminal(t, 80, "svid list"+config)
	piped := inPipe(t, "svid list"+config)
	if !slices.Equal(strings.Fields(narrow), strings.Fields(piped)) || strings.Count(piped, "\n") != 3 {
		t.Errorf("want the same words, and in a pipe one line for each SVID:\n%s\n%s", narrow, piped)
	}
	rows := strings.Split(strings.TrimSpace(narrow), "\n")
	height := len(rows) / 3
	for i, row := range rows[:height] {
		for _, cell := range regexp.MustCompile(`  \S`).FindAllStringIndex(row, -1) {
			if at := cell[1] - 1; rows[i+height][at-1] != ' ' || rows[i+height][at] == ' ' {
				t.Errorf("the column at %d is not aligned:\n%s", at, narrow)
			}
		}
	}
}
