package simulation

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestTheManualStatesEachException(t *testing.T) {
	for _, e := range Exceptions {
		page, err := os.ReadFile(filepath.Join("../../docs", strings.TrimPrefix(e.Page, "docs/")))
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(strings.Join(strings.Fields(string(page)), " "), e.Says) {
			t.Errorf("exception %q: %s does not say %q", e.Name, e.Page, e.Says)
		}
	}
}

func TestEachKnownFaultHasOneScript(t *testing.T) {
	files, _ := filepath.Glob("testdata/known/*.sim")
	var want []string
	for _, f := range KnownFaults {
		want = append(want, "testdata/known/"+f.Name+".sim")
	}
	if slices.Sort(want); !slices.Equal(files, want) {
		t.Errorf("the scripts are %q; want %q", files, want)
	}
}

func TestAScriptIsReadAsItIsPrinted(t *testing.T) {
	const text = "world --clusters=2 --peer=true --replicas=3 --ttl=8m0s\nrotate-root main sealed --now\nwait 3s\n"
	s, err := ParseScript("\n# a comment\r\n" + strings.ReplaceAll(text, "\n", " \r\n"))
	if err != nil || s.String() != text {
		t.Errorf("got %q, %v; want %q", s, err, text)
	}
	for bad, want := range map[string]string{
		"wait 3s":              "must start with",
		"world --nodes=3":      "not defined",
		"world --source=vault": "--source must be",
		"world\nfly":           "no such operation",
		"world\nkill main-0":   "want `kill <host> <duration>`",
	} {
		if _, err := ParseScript(bad); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v; want an error with %q", bad, err, want)
		}
	}
}

func TestShrinkKeepsOnlyWhatTheFailureNeeds(t *testing.T) {
	long, err := ParseScript("world --clusters=2 --peer --replicas=3\n" + strings.Repeat("wait 1s\n", 9) +
		"backup main\n" + strings.Repeat("chores\n", 12) + "restore main 1\nwait 2s\n")
	if err != nil {
		t.Fatal(err)
	}
	got := Shrink(long, func(s Script) bool {
		text := s.String()
		return s.Layout.Clusters > 0 && strings.Contains(text, "backup") && strings.Contains(text, "restore")
	})
	if want := "world --clusters=1\nbackup main\nrestore main 1\n"; got.String() != want {
		t.Errorf("got %q; want %q", got, want)
	}
}

const (
	overlapsFile  = "overlaps.md"
	overlapsIntro = `# Overlaps

Each cell counts the runs in which two kinds of operation were both carried out, within one SVID lifetime of each
other. The runs are random ones and the scripts. These commands generate the table again:

` + "```text" + `
export SIM_OVERLAPS=$(mktemp -d)
SIM_SEEDS=new:500 go test -timeout 0 ./cmd/chancery -run Simulation
go test ./test/simulation -run Overlap
` + "```\n\n"
)

// TestEveryPairOfOperationsOverlaps checks the table, after it has written it from the records in SIM_OVERLAPS.
func TestEveryPairOfOperationsOverlaps(t *testing.T) {
	if dir := os.Getenv(overlapsEnv); dir != "" {
		if err := os.WriteFile(overlapsFile, []byte(overlapsIntro+overlapTable(readOverlaps(t, dir))), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	table, err := os.ReadFile(overlapsFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range kinds() {
		if !strings.Contains(string(table), ". "+kind+" |") {
			t.Errorf("%s lacks the kind %q; generate it again", overlapsFile, kind)
		}
	}
	for line := range strings.Lines(string(table)) {
		if strings.Contains(line, "| 0 |") {
			t.Errorf("a pair never overlapped, and cannotOverlap does not say why: %s", line)
		}
	}
}

func readOverlaps(t *testing.T, dir string) map[Pair]int {
	files, _ := filepath.Glob(filepath.Join(dir, "*.json"))
	runs := map[Pair]int{}
	for _, file := range files {
		var pairs []Pair
		data, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(data, &pairs)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range pairs {
			runs[p]++
		}
	}
	return runs
}
