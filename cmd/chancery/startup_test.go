package main

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// Every agent on every node keeps what the packages of this binary allocate during initialization, whether or not it
// uses them. Large values belong behind sync.OnceValue or text.Pattern.
func TestPackagesAllocateLittleAtStartup(t *testing.T) {
	const limit = 200_000                      // bytes
	cmd := exec.Command("chancery", "version") // TestMain puts it on the path
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	line := regexp.MustCompile(`(?m)^init github.com/chancery-project/chancery/(\S+) .* (\d+) bytes`)
	inits := line.FindAllStringSubmatch(string(out), -1)
	if len(inits) == 0 {
		t.Fatalf("no trace of initialization in:\n%s", out)
	}
	for _, m := range inits {
		if bytes, _ := strconv.Atoi(m[2]); bytes > limit {
			t.Errorf("%s allocates %d bytes at startup; the limit is %d", m[1], bytes, limit)
		}
	}
}
