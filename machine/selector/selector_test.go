package selector

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestParseAllReturnsCanonicalSets(t *testing.T) {
	hash := strings.Repeat("aB", 32)
	set, err := ParseAll([]string{"sha256:" + hash, "path:/usr//bin/./a b", "unit:web@1.service\r\n", "group:b",
		"gid:7", "group:a", " uid:007", "uid:7", "user:www-data"})
	want := []string{"uid:7", "user:www-data", "gid:7", "group:a", "group:b", "unit:web@1.service", "path:/usr/bin/a b",
		"sha256:" + strings.ToLower(hash)}
	if err != nil || !slices.Equal(set.Strings(), want) {
		t.Errorf("got %q, %v; want %q", set.Strings(), err, want)
	}
}

func TestParseAllNamesTheMistake(t *testing.T) {
	for selectors, want := range map[string]string{
		"":                            "TYPE:VALUE",
		"uid:":                        "TYPE:VALUE",
		"unix:uid:1":                  "one of uid, user",
		"uid:root":                    "use user:",
		"uid:-1":                      "number",
		"gid:4294967295":              "number",
		"user:1000":                   "use uid:",
		"group:a:b":                   "name",
		"unit:web":                    "web.service",
		"unit:web@.service":           "web.service",
		"unit:a/b.service":            "web.service",
		"path:bin/a":                  "absolute",
		"path:/a/../b":                "absolute",
		"path:/a/":                    "absolute",
		"path:/a\x00b":                "control",
		"path:/\xff":                  "UTF-8",
		"sha256:abc":                  "64",
		"container-name:/web":         "leading slash",
		"container-image:a b":         "an image",
		"container-label:app":         "KEY=VALUE",
		"container-digest:sha256:abc": "64",
		"container-owner:4294967296":  "name or UID",
		"container-label:a=1,container-label:a=2": "exclude each other",
		"uid:1,uid:2":                       "exclude each other",
		"path:/" + strings.Repeat("a", 600): "longer",
		strings.Repeat("gid:1,", 16):        "too many",
	} {
		if _, err := ParseAll(strings.Split(selectors, ",")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v, want %q", selectors, err, want)
		}
	}
}

func TestOnlySystemServicesAreUnits(t *testing.T) {
	for cgroups, want := range map[string]string{
		"0::/system.slice/web.service\n":                                             "web.service",
		"0::/system.slice/system-web.slice/web@a:b.service\n":                        "web@a:b.service",
		"0::/system.slice/_cpu.service\n":                                            "cpu.service",
		"0::/system.slice/web.service/workers\n":                                     "web.service",
		"1:name=systemd:/system.slice/web.service\n0::/\n":                           "web.service",
		"1:name=systemd:/\n0::/system.slice/web.service\n":                           "web.service",
		"0::/system.slice/ci.service/system.slice/web.service\n":                     "ci.service",
		"0::/user.slice/user-1.slice/user@1.service/app.slice/web.service\n":         "user@1.service",
		"0::/system.slice/docker-1.scope/system.slice/web.service\n":                 "",
		"0::/docker/1/system.slice/web.service\n":                                    "",
		"2:cpu:/system.slice/web.service\n0::/\n":                                    "",
		"1:name=systemd:/system.slice/web.service\n0::/user.slice/session-1.scope\n": "",
	} {
		if got, err := unitOf(cgroups); got != want || err != nil {
			t.Errorf("%q: got %q, %v; want %q", cgroups, got, err, want)
		}
	}
	if _, err := unitOf("0::/../web.service\n"); reasonOf(err) != ReasonUnitUnknown {
		t.Errorf("from another cgroup namespace: %v", err)
	}
}

func reasonOf(err error) string {
	if e := new(Error); errors.As(err, &e) {
		return e.Reason
	} else if err != nil {
		return err.Error()
	}
	return ""
}
