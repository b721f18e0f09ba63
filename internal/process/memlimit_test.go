package process

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/fstest"
	"time"
)

func TestLimitOfTheControlGroup(t *testing.T) {
	const (
		v2     = "30 25 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
		hybrid = "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n" +
			"40 36 0:36 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n" +
			"46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n"
		noV1Limit = "9223372036854771712\n"
	)
	for name, c := range map[string]struct {
		groups, mounts string
		files          map[string]string
		want           int64
	}{
		"v2 in a cgroup namespace": {"0::/\n", v2, map[string]string{"memory.max": "536870912\n"}, 512 << 20},
		"v2 without a limit":       {"0::/\n", v2, map[string]string{"memory.max": "max\n"}, 0},
		"v2 with a lower parent": {"0::/system.slice/ca.service\n", v2, map[string]string{
			"system.slice/ca.service/memory.max": "3000\n", "system.slice/memory.max": "2000\n",
			"user.slice/memory.max": "1000\n"}, 2000},
		"v2 with memory.high":      {"0::/a\n", v2, map[string]string{"a/memory.max": "max\n", "a/memory.high": "7\n"}, 7},
		"v2 outside the namespace": {"0::/../other\n", v2, map[string]string{"memory.max": "5\n"}, 0},
		"v1 beside v2": {"4:memory:/a/b\n1:cpu:/\n0::/\n", hybrid, map[string]string{
			"memory/a/b/memory.limit_in_bytes": "4096\n", "memory/memory.limit_in_bytes": noV1Limit}, 4096},
		"v1 without a limit": {"4:memory:/\n", hybrid, map[string]string{"memory/memory.limit_in_bytes": noV1Limit}, 0},
		"v1 in a container": {"4:cpu,memory:/kubepods/pod 1/c\n",
			`40 36 0:36 /kubepods/pod\0401/c /sys/fs/cgroup/memory ro - cgroup cgroup rw,cpu,memory` + "\n",
			map[string]string{"memory/memory.limit_in_bytes": "8192\n"}, 8192},
		"not mounted":    {"0::/\n", "", map[string]string{"memory.max": "5\n"}, 0},
		"another system": {"", "", nil, 0},
		"garbage":        {"0\n::\n0::x", "- - -\n1 2 3 4 5 - cgroup2 a b\n", nil, 0},
	} {
		root := fstest.MapFS{
			"proc/self/cgroup": {Data: []byte(c.groups)}, "proc/self/mountinfo": {Data: []byte(c.mounts)},
		}
		for file, text := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := readCgroupLimit(root); got != c.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, c.want)
		}
	}
}

func TestSoftLimit(t *testing.T) {
	for _, c := range []struct{ limit, inUse, want int64 }{
		{0, 100, math.MaxInt64}, {1000, 100, 750}, {1000, 600, 750}, {1000, 680, 850}, {1000, 2000, 900},
	} {
		if got := softLimit(c.limit, c.inUse); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestKeep(t *testing.T) {
	const before, cgroup = 1 << 50, 1 << 40
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	cached.limit = cgroup
	cached.read = time.Now().Add(time.Hour)
	defer func() { cached.read = time.Time{} }()
	for _, c := range []struct {
		env       string
		own, want int64
	}{{"", math.MaxInt64, cgroup / 4 * 3}, {"", 1 << 30, 1 << 30}, {"1024TiB", 1 << 30, before}} {
		t.Setenv("GOMEMLIMIT", c.env)
		debug.SetMemoryLimit(before)
		ctx, cancel := context.WithCancel(t.Context())
		var seen []int64
		KeepMemoryLimit(ctx, func() int64 { // its second call follows the first adjustment and a collection
			if seen = append(seen, debug.SetMemoryLimit(-1)); len(seen) > 1 {
				cancel()
			} else {
				go func() {
					for ctx.Err() == nil {
						runtime.GC()
					}
				}()
			}
			return c.own
		})
		if cancel(); seen[1] != c.want {
			t.Errorf("%+v: the limit is %d", c, seen[1])
		}
	}
}
