package podids

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"text/template"
	"text/template/parse"
)

// A running template cannot be interrupted, and issuance waits for it. So this file admits only templates whose work is
// proportional to their length times the size of one list or map.

// boundedTemplate is a template that is known to finish, or the reason why it is never executed.
type boundedTemplate struct {
	*template.Template
	refused error
	trapped *template.Template // a copy that explains a failure; see trapMissingFields
}

// collections are the names of the lists and maps in data.
var collections = []string{"Labels", "Annotations", "OwnerReferences", "Containers", "Taints", "PodCIDRs"}

// parseTemplate parses the template in a field of an object. One that may run for too long is not an error here: the
// result has it as refused.
func parseTemplate(field, text string) (boundedTemplate, error) {
	t, err := template.New(field).Funcs(boundedFuncs).Parse(text)
	if err != nil {
		return boundedTemplate{}, err
	}
	if what := unbounded(t.Root, false); what != "" {
		return boundedTemplate{refused: fmt.Errorf("%s: %s %w", field, what, errUnsupported)}, nil
	}
	trapped := template.Must(template.New(field).Funcs(boundedFuncs).Parse(text))
	trapMissingFields(trapped, trapped.Root)
	return boundedTemplate{Template: t, trapped: trapped}, nil
}

// unbounded describes the first construct that may run for too long, or returns "".
func unbounded(list *parse.ListNode, inRange bool) (what string) {
	if list == nil {
		return ""
	}
	for _, node := range list.Nodes {
		switch n := node.(type) {
		case *parse.TemplateNode:
			return "a call of a template"
		case *parse.IfNode:
			what = cmp.Or(unbounded(n.List, inRange), unbounded(n.ElseList, inRange))
		case *parse.WithNode:
			what = cmp.Or(unbounded(n.List, inRange), unbounded(n.ElseList, inRange))
		case *parse.RangeNode:
			if inRange {
				return "a range within a range"
			} else if !isCollection(n.Pipe) {
				return fmt.Sprintf("the range over %.80q", n.Pipe)
			}
			what = cmp.Or(unbounded(n.List, true), unbounded(n.ElseList, false))
		}
		if what != "" {
			return what
		}
	}
	return ""
}

// isCollection reports whether a pipeline only names a list or a map. Any other may yield a number, and a range over a
// number can run for arbitrarily long.
func isCollection(pipe *parse.PipeNode) bool {
	if len(pipe.Cmds) != 1 || len(pipe.Cmds[0].Args) != 1 {
		return false
	}
	var path []string
	switch n := pipe.Cmds[0].Args[0].(type) {
	case *parse.FieldNode:
		path = n.Ident
	case *parse.VariableNode:
		path = n.Ident
	}
	return len(path) > 0 && slices.Contains(collections, path[len(path)-1])
}

var (
	errTooLong = fmt.Errorf("a template's result is longer than %d bytes", maxRendered)
	// wideVerb matches a printf verb whose width or precision is * or has four digits, such as %*s or %1000s.
	wideVerb = regexp.MustCompile(`%[^a-zA-Z%]*(\*|\d{4})`)
)

// boundedFuncs replaces the functions that build text. Otherwise each call could double a variable's length.
var boundedFuncs = template.FuncMap{
	"print": bounded(fmt.Sprint), "println": bounded(fmt.Sprintln), "html": bounded(template.HTMLEscaper),
	"js": bounded(template.JSEscaper), "urlquery": bounded(template.URLQueryEscaper),
	"printf": func(format string, args ...any) (string, error) {
		if len(format) > maxRendered || wideVerb.MatchString(format) {
			return "", errors.New("the format is too long, or has a width that is * or over 999")
		}
		return short(fmt.Sprintf(format, args...))
	},
}

// bounded wraps a function so that it fails if its result is too long.
func bounded(f func(...any) string) func(...any) (string, error) {
	return func(args ...any) (string, error) { return short(f(args...)) }
}

// short returns text, or errTooLong if it exceeds maxRendered.
func short(text string) (string, error) {
	if len(text) > maxRendered {
		return "", errTooLong
	}
	return text, nil
}
