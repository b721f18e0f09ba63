package main

import (
	"cmp"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// Every agent on every node keeps what the packages of this binary allocate during initialization, whether or not it
// uses them. Large values belong behind sync.OnceValue or text.Pattern.
func TestPackagesAllocateLittleAtStartup(t *testing.T) {
	const limit = 200_000 // bytes
	line := regexp.MustCompile(`(?m)^init github.com/chancery-project/chancery/(\S+) .* (\d+) bytes`)
	// Generated packages share protobuf's registry. Which of them makes its map grow depends on a random hash.
	least := map[string]int{}
	for range 8 {
		cmd := exec.Command("chancery", "version") // TestMain puts it on the path
		cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
		out, err := cmd.CombinedOutput()
		inits := line.FindAllStringSubmatch(string(out), -1)
		if err != nil || len(inits) == 0 {
			t.Fatalf("no trace of initialization (%v) in:\n%s", err, out)
		}
		for _, m := range inits {
			bytes, _ := strconv.Atoi(m[2])
			least[m[1]] = min(bytes, cmp.Or(least[m[1]], bytes))
		}
	}
	for name, bytes := range least {
		if bytes > limit {
			t.Errorf("%s allocates %d bytes at startup; the limit is %d", name, bytes, limit)
		}
	}
}
