package rotate

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
)

// maxShortError bounds an error in the line that progressLine returns.
const maxShortError = 120

// progress returns the table for a terminal. If that is too tall, it gives each consumer one row, and lists fewer
// until all phases fit.
func progress(s *statusJSON, screen *screen) lines {
	width, height := screen.size()
	if l := table(s); len(l.wrap(width)) < height {
		return l
	}
	for most := 10; ; most-- {
		if l := (layout{most, width}).table(s); most == 0 || len(l.wrap(width)) < height {
			return l
		}
	}
}

// longestWait describes the longest wait of the phase, if that lasts for more than a moment. key changes with its
// subject, cause or remedy, but not with the time.
func longestWait(s *statusJSON) (text, key string) {
	all := forecast.Longest(s.Rotation.waitsIn(s.Rotation.Phase, ""), s.Time)
	if len(all) == 0 {
		return "", ""
	}
	w := all[0]
	text = fmt.Sprintf("longest wait: %s (%s)", w, w.Ending(s.Time))
	return process.Printable(health.OneLine(text)), fmt.Sprint(w.Phase, w.Who, w.Why, w.Remedy, w.LastResort)
}

// progressLine returns the phase, its waiting gates and a coarse countdown in one line.
func progressLine(s *statusJSON) string {
	x := s.Rotation
	var words []string
	if x.Back {
		words = append(words, "ROLLED BACK")
	}
	if x.Paused != nil && x.PausedBecause != "" {
		words = append(words, "PAUSED because "+x.PausedBecause)
	} else if x.Paused != nil {
		words = append(words, "PAUSED by "+x.PausedBy)
	}
	var waiting []string
	for _, g := range x.Gates {
		switch {
		case g.Overridden:
			words = append(words, g.Name+" OVERRIDDEN")
		case g.Passed:
		case g.Want > 0:
			waiting = append(waiting, fmt.Sprintf("%s (%d of %d)", g.Name, g.Have, g.Want))
		default:
			waiting = append(waiting, health.Gate{Name: g.Name}.Awaited())
		}
	}
	if len(waiting) > 0 {
		words = append(words, "waiting for "+strings.Join(waiting, ", "))
	}
	if !x.Expected.IsZero() {
		words = append(words, countdown(s))
	}
	if x.Failure != "" {
		words = append(words, "ERROR: "+text.Shorten(x.Failure, maxShortError))
	}
	name := title(x)
	line := strings.ToLower(name[:1]) + name[1:] + ", phase " + phaseLabel(x, x.Phase)
	if len(words) > 0 {
		line += ": " + strings.Join(words, "; ")
	}
	return process.Printable(health.OneLine(line))
}
