package podids

import (
	"reflect"
	"strings"
	"text/template"
	"text/template/parse"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// SPIRE's templates get whole Kubernetes objects, and data has only parts of them. This file tells a template that
// fails for lack of such a field from one that would fail in SPIRE too.

// missingField is a field that only SPIRE's templates have.
type missingField string

// Error implements error.
func (f missingField) Error() string { return "the field " + string(f) }

// trapMissingFields changes a template from node downward. It replaces each use of a missing field with a call of a
// function that fails with a missingField.
func trapMissingFields(t *template.Template, node parse.Node) {
	switch n := node.(type) {
	case *parse.ListNode:
		if n != nil { // nil is an absent else
			trapEach(t, n.Nodes...)
		}
	case *parse.IfNode:
		trapEach[parse.Node](t, n.Pipe, n.List, n.ElseList)
	case *parse.WithNode:
		trapEach[parse.Node](t, n.Pipe, n.List, n.ElseList)
	case *parse.RangeNode:
		trapEach[parse.Node](t, n.Pipe, n.List, n.ElseList)
	case *parse.ActionNode:
		trapEach(t, n.Pipe)
	case *parse.ChainNode:
		trapEach(t, n.Node)
	case *parse.PipeNode:
		trapEach(t, n.Cmds...)
	case *parse.CommandNode:
		trapEach(t, n.Args...)
		for i, arg := range n.Args {
			if name := missingIn(arg); name != "" {
				t.Funcs(template.FuncMap{name: func(...any) (any, error) { return nil, missingField(name) }})
				n.Args[i] = parse.NewIdentifier(name)
			}
		}
	}
}

func trapEach[N parse.Node](t *template.Template, nodes ...N) {
	for _, node := range nodes {
		trapMissingFields(t, node)
	}
}

// missingIn returns the missing field in a path such as .PodSpec.HostPID, or "".
func missingIn(node parse.Node) string {
	var path []string
	switch n := node.(type) {
	case *parse.FieldNode:
		path = n.Ident
	case *parse.VariableNode:
		path = n.Ident[1:]
	case *parse.ChainNode:
		path = n.Field
	}
	parent := ""
	for _, name := range path {
		if isMissing(parent, name) {
			return name
		}
		parent = name
	}
	return ""
}

// isMissing reports whether SPIRE's templates have a field, or a getter method, that data lacks. parent is the name
// before it in the path.
func isMissing(parent, name string) bool {
	switch parent {
	case "PodMeta", "NodeMeta":
		return lacks[Meta, metav1.ObjectMeta](name) || strings.HasPrefix(name, "Get")
	case "PodSpec":
		return lacks[Spec, corev1.PodSpec](name)
	case "": // the dot or a variable, which may be any part
		return isMissing("PodMeta", name) || isMissing("PodSpec", name) || lacks[Container, corev1.Container](name)
	}
	return false
}

// lacks reports whether the Kubernetes type Whole has a field that its reduced form Part does not.
func lacks[Part, Whole any](field string) bool {
	_, inPart := reflect.TypeFor[Part]().FieldByName(field)
	_, inWhole := reflect.TypeFor[Whole]().FieldByName(field)
	return inWhole && !inPart
}
