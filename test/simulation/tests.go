package simulation

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/random"
)

// The variables that select what the tests run. README.md describes them.
const (
	seedsEnv    = "SIM_SEEDS"
	profileEnv  = "SIM_PROFILE"
	soakEnv     = "SIM_SOAK"
	scriptEnv   = "SIM_SCRIPT"
	logsEnv     = "SIM_LOGS"
	shrinkEnv   = "SIM_SHRINK"
	overlapsEnv = "SIM_OVERLAPS"
)

const (
	operationsPerSeed  = 30
	ordinaryOperations = 15
	defaultSeeds       = "1-8" // with the scripts, under two minutes on two cores
	defaultShrinkTime  = "1m"
	soakBatch          = 20
)

// Seeds plays random runs: those of SIM_SEEDS, or new ones for as long as SIM_SOAK says.
func Seeds(t *testing.T) {
	if testing.Short() {
		t.Skip("takes minutes: not under -short")
	}
	if os.Getenv(soakEnv) == "" {
		playSeeds(t, parseSeeds(t, cmp.Or(os.Getenv(seedsEnv), defaultSeeds)))
		return
	}
	for end := time.Now().Add(durationIn(t, soakEnv, "")); time.Now().Before(end) && !t.Failed(); {
		t.Run("soak", func(t *testing.T) { playSeeds(t, parseSeeds(t, fmt.Sprint("new:", soakBatch))) })
	}
}

// parseSeeds reads a list such as 1-40,57. For new:N, it draws N seeds and prints them.
func parseSeeds(t *testing.T, list string) (seeds []uint64) {
	if count, draws := strings.CutPrefix(list, "new:"); draws {
		n, err := strconv.ParseUint(count, 10, 20)
		if err != nil || n == 0 {
			t.Fatalf("%s=%s: want a number of new seeds, such as new:125", seedsEnv, list)
		}
		first := random.Uint64() % (1 << 40)
		list = fmt.Sprint(first, "-", first+n-1)
		fmt.Printf("drew %s=%s\n", seedsEnv, list) // also without -v
	}
	for part := range strings.SplitSeq(list, ",") {
		first, last, _ := strings.Cut(part, "-")
		from, err := strconv.ParseUint(first, 10, 64)
		to, lastErr := strconv.ParseUint(cmp.Or(last, first), 10, 64)
		if err != nil || lastErr != nil || to < from {
			t.Fatalf("%s=%s: want seeds and ranges of them, such as 1-40,57", seedsEnv, list)
		}
		for seed := from; seed <= to; seed++ {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

func durationIn(t *testing.T, variable, fallback string) time.Duration {
	d, err := time.ParseDuration(cmp.Or(os.Getenv(variable), fallback))
	if err != nil {
		t.Fatalf("%s: %v", variable, err)
	}
	return d
}

func playSeeds(t *testing.T, seeds []uint64) {
	profile := cmp.Or(os.Getenv(profileEnv), "full")
	operations, known := map[string]int{"full": operationsPerSeed, "ordinary": ordinaryOperations}[profile]
	if !known {
		t.Fatalf("%s=%s: want full or ordinary", profileEnv, profile)
	}
	var done, skipped atomic.Int64
	t.Cleanup(func() { // also without -v
		fmt.Printf("%d seeds of the %s profile carried out %d operations, and skipped %d\n", len(seeds), profile,
			done.Load(), skipped.Load())
	})
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := Run(t, Job{
				Seed: seed, Operations: operations, Ordinary: profile == "ordinary", Logs: os.Getenv(logsEnv) != "",
			})
			done.Add(int64(r.Operations))
			skipped.Add(int64(r.Skipped))
			if len(r.Failures) > 0 {
				shrunk := Shrunk(t, r, durationIn(t, shrinkEnv, defaultShrinkTime))
				t.Fatalf("%s=%s %s=%d fails: %s", profileEnv, profile, seedsEnv, seed, shrunk.Report())
			}
			if r.Operations < operations {
				t.Fatalf("only %d operations were carried out", r.Operations)
			}
			recordOverlaps(t, fmt.Sprint(seed), r.Overlaps)
		})
	}
}

// recordOverlaps writes a run's overlaps into the directory that SIM_OVERLAPS names, if any.
func recordOverlaps(t *testing.T, run string, pairs []Pair) {
	if dir := os.Getenv(overlapsEnv); dir != "" {
		data, _ := json.Marshal(pairs) // has only strings
		if err := os.WriteFile(filepath.Join(dir, run+".json"), data, 0o600); err != nil {
			t.Error(err)
		}
	}
}

// Scripts replays the scripts below dir/testdata, or only the one that SIM_SCRIPT names.
func Scripts(t *testing.T, dir string) {
	if file := os.Getenv(scriptEnv); file != "" {
		t.Log(Replay(t, file).Trace)
		return
	}
	fixed, _ := filepath.Glob(filepath.Join(dir, "testdata", "fixed", "*.sim")) // the pattern is valid
	if len(fixed) == 0 {
		t.Fatalf("%s has no scripts", dir)
	}
	for _, file := range fixed {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".sim"), func(t *testing.T) {
			t.Parallel()
			Replay(t, file)
		})
	}
	for _, fault := range KnownFaults {
		t.Run("known/"+fault.Name, func(t *testing.T) {
			t.Parallel()
			script := readScript(t, filepath.Join(dir, "testdata", "known", fault.Name+".sim"))
			r := Run(t, Job{Script: script, Expected: fault.Name})
			if !r.Has(fault.Kind) {
				t.Errorf("the script does not fail with %q. If the fault is fixed, remove it from KnownFaults, and "+
					"move the script to testdata/fixed.\n%s", fault.Kind, r.Report())
			}
		})
	}
}

// Replay plays the script in a file, and ends the test if a check fails.
func Replay(t *testing.T, file string) Result {
	t.Helper()
	if testing.Short() {
		t.Skip("takes seconds: not under -short")
	}
	r := Run(t, Job{Script: readScript(t, file), Logs: os.Getenv(logsEnv) != ""})
	if len(r.Failures) > 0 {
		t.Fatal(Shrunk(t, r, durationIn(t, shrinkEnv, "0s")).Report())
	}
	recordOverlaps(t, filepath.Base(file), r.Overlaps)
	return r
}

func readScript(t *testing.T, file string) string {
	data, err := os.ReadFile(file)
	if err == nil {
		_, err = ParseScript(string(data))
	}
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return string(data)
}
