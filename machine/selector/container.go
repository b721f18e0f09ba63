package selector

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// engineTimeout bounds all requests about one process.
const engineTimeout = 5 * time.Second

var (
	// containerCgroup matches the cgroup of a container under Docker and Podman, with either cgroup driver, such as
	// docker-ID.scope or just ID. It captures the ID.
	containerCgroup = text.NewPattern(`^(?:docker-|libpod-|libpod-payload-)?([0-9a-f]{64})(?:\.scope)?$`)
	// userManager matches the cgroup of a user's service manager, such as user@1000.service, and captures the UID.
	userManager = text.NewPattern(`^user@([0-9]+)\.service$`)
	// imageReference matches an image, such as docker.io/library/nginx:1.27, which may end with @sha256:HEX.
	imageReference = text.NewPattern(`^[A-Za-z0-9][\w.:/-]*(@sha256:[0-9a-f]{64})?$`)
	containerName  = text.NewPattern(`^[A-Za-z0-9][\w.-]*$`)
)

// placement is the container that a process's cgroup names. Users can name their own cgroups, so it proves nothing
// until the owner's engine confirms it.
type placement struct {
	id     string // empty if the cgroup names no container
	cgroup string // the container's cgroup, as "0:PATH" in cgroup v2 or "1:PATH" in v1
	owner  string // UID of the user whose service manager has the cgroup; otherwise 0
}

// container is what an engine reports about a running container.
type container struct {
	name, image string
	labels      map[string]string
	digests     func() ([]string, error) // the image's ID and its digests in registries
}

// readPlacement returns the placement of the process whose directory in /proc is dir.
func readPlacement(dir string) (placement, error) {
	cgroups, err := os.ReadFile(dir + "/cgroup")
	if err != nil {
		return placement{}, &Error{ReasonNotVisible, err}
	}
	return placementOf(string(cgroups))
}

// placementOf returns the outermost container in /proc/PID/cgroup. A container can choose the names below its own.
func placementOf(cgroups string) (placement, error) {
	unified, legacy := cgroupPaths(cgroups)
	for hierarchy, path := range []string{unified, legacy} {
		names := strings.Split(path, "/")
		owner := "0"
		for i, name := range names {
			if name == ".." {
				return placement{}, &Error{ReasonContainerUnknown,
					errors.New("the process is outside the agent's cgroup namespace")}
			}
			if m := userManager.FindStringSubmatch(name); m != nil && owner == "0" {
				if slices.ContainsFunc(names[1:i], func(s string) bool { return !strings.HasSuffix(s, ".slice") }) {
					return placement{}, nil // below a delegated cgroup, whose owner may have made the name up
				}
				owner = m[1]
			}
			if m := containerCgroup.FindStringSubmatch(name); m != nil {
				return placement{m[1], fmt.Sprint(hierarchy, ":", strings.Join(names[:i+1], "/")), owner}, nil
			}
		}
	}
	return placement{}, nil
}

// findContainer asks the owner's engines about a placement. It returns nil if the process is in none of their
// containers. placementOfPID reads the placement of another process.
func (a *Attestor) findContainer(at placement, placementOfPID func(int) (placement, error)) (*container, error) {
	ctx, cancel := context.WithTimeout(context.Background(), engineTimeout)
	defer cancel()
	var failure error
	answered := false
	for _, e := range enginesOf(a.ContainerSockets, at.owner) {
		found, err := e.inspect(ctx, at.id)
		switch {
		case errors.Is(err, os.ErrNotExist): // the engine is not installed
		case errors.Is(err, errNotFound):
			answered = true
		case err != nil:
			failure = errors.Join(failure, err)
		case !found.State.Running:
			return nil, nil
		default:
			// Anyone can give a cgroup this container's name, but only the container has its first process.
			first, err := placementOfPID(found.State.Pid)
			if err != nil {
				return nil, &Error{ReasonContainerUnknown, fmt.Errorf("container %.12s: %v", at.id, err)}
			} else if first != at {
				return nil, nil
			}
			return e.describe(found), nil
		}
	}
	if failure == nil && !answered {
		failure = fmt.Errorf("no engine of UID %s has a socket in machine.containerSockets", at.owner)
	}
	if failure != nil {
		return nil, &Error{ReasonEngineUnavailable, failure}
	}
	return nil, nil
}

// matchesContainer matches one container selector of a set. Only root's engines count, unless the set names another
// owner: a rootless engine says whatever its user wants.
func (p *Process) matchesContainer(s Selector, set Set) (bool, error) {
	at, err := p.placement()
	if err != nil || at.id == "" {
		return false, err
	}
	owner, err := ownerOf(set)
	if owner == "" || owner != at.owner {
		return false, err
	}
	c, err := p.container()
	if c == nil {
		return false, err
	}
	switch s.Type {
	case ContainerName:
		return c.name == s.Value, nil
	case ContainerImage:
		return matchesImage(s.Value, c.image), nil
	case ContainerLabel:
		key, want, _ := strings.Cut(s.Value, "=")
		got, ok := c.labels[key]
		return ok && got == want, nil
	case ContainerDigest:
		digests, err := c.digests()
		return slices.Contains(digests, s.Value), err
	}
	return s.Type == ContainerOwner, nil
}

// ownerOf returns the UID of the user whose containers a set selects, or "" if there is no such user.
func ownerOf(set Set) (string, error) {
	i := slices.IndexFunc(set, func(s Selector) bool { return s.Type == ContainerOwner })
	if i < 0 {
		return "0", nil
	}
	if number.MatchString(set[i].Value) {
		return set[i].Value, nil
	}
	return uidByName.get(set[i].Value)
}

// canonicalContainer validates the value of a container selector, and returns its canonical form.
func canonicalContainer(kind, value string) (string, error) {
	switch kind {
	case ContainerOwner:
		if n, err := strconv.ParseUint(value, 10, 32); err == nil {
			return strconv.FormatUint(n, 10), nil
		} else if !accountName.MatchString(value) || number.MatchString(value) {
			return "", errors.New("the value must be a user's name or UID")
		}
	case ContainerName:
		if !containerName.MatchString(value) {
			return "", errors.New("the value must be a container's name, without a leading slash")
		}
	case ContainerImage:
		if value = fullReference(value); !imageReference.MatchString(value) || len(kind)+1+len(value) > MaxLength {
			return "", errors.New("the value must be an image, such as nginx:1.27 or registry.example/shop/web:2")
		}
	case ContainerLabel:
		if key, _, ok := strings.Cut(value, "="); !ok || key == "" {
			return "", errors.New("the value must be KEY=VALUE")
		}
	case ContainerDigest:
		hash := strings.TrimPrefix(strings.ToLower(value), "sha256:")
		if !digest.MatchString(hash) {
			return "", errors.New("the value must be sha256: and 64 hexadecimal digits")
		}
		return "sha256:" + hash, nil
	}
	return value, nil
}

// matchesImage reports whether the reference by which a container was started matches a selector's image. Swarm and
// update tools add a digest to the tag. If the selector has a digest, the digests are compared instead of the tags,
// because engines then ignore the tag. Otherwise the container's digest is ignored.
func matchesImage(selector, reference string) bool {
	want := splitReference(selector)
	got := splitReference(fullReference(reference))
	if want.digest != "" {
		return got.repository == want.repository && got.digest == want.digest
	}
	return got.repository == want.repository && got.tag == want.tag
}

// imageParts are the parts of REPOSITORY[:TAG][@DIGEST].
type imageParts struct{ repository, tag, digest string }

func splitReference(full string) (p imageParts) {
	p.repository, p.digest, _ = strings.Cut(full, "@")
	if at := strings.LastIndex(p.repository, ":"); at > strings.LastIndex(p.repository, "/") { // not a registry's port
		p.repository, p.tag = p.repository[:at], p.repository[at+1:]
	}
	return p
}

// fullReference adds Docker's default registry and tag to an image, which Podman reports with them and Docker without.
// For example, nginx becomes docker.io/library/nginx:latest.
func fullReference(image string) string {
	host, rest, ok := strings.Cut(image, "/")
	if !ok || (!strings.ContainsAny(host, ".:") && host != "localhost") {
		host = "docker.io"
		rest = image
	}
	if host == "docker.io" && !strings.Contains(rest, "/") {
		rest = "library/" + rest
	}
	if !strings.Contains(rest, ":") {
		rest += ":latest"
	}
	return host + "/" + rest
}
