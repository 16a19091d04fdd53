package cli

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"google.golang.org/protobuf/reflect/protoreflect"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

var separators = strings.NewReplacer("-", "", "_", "")

// SameName reports whether two names differ only in style, as data-dir, DATA_DIR and dataDir do.
func SameName(a, b string) bool {
	return strings.EqualFold(separators.Replace(a), separators.Replace(b))
}

// ClusterSetting returns the field of v1.Settings with a name in any style, or nil.
func ClusterSetting(name string) protoreflect.FieldDescriptor {
	fields := new(v1.Settings).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if SameName(string(fields.Get(i).Name()), name) {
			return fields.Get(i)
		}
	}
	return nil
}

// flagNames has the flags of all commands, and for each whether it is a setting of any command.
type flagNames map[string]bool

func namesOf(node *kong.Node) flagNames {
	names := flagNames{}
	_ = kong.Visit(node, func(n kong.Visitable, next kong.Next) error {
		if f, ok := n.(*kong.Flag); ok {
			names[f.Name] = names[f.Name] || isSetting(f)
		}
		return next(nil)
	})
	return names
}

// find returns the flag with a name in any style, or "".
func (n flagNames) find(name string) string {
	for flag := range n {
		if SameName(flag, name) {
			return flag
		}
	}
	return ""
}

// unknown explains a name that is not a setting. spell turns a flag's name into a variable or a key.
func (n flagNames) unknown(name string, spell func(flag string) string) string {
	const text = "there is no such setting"
	if ClusterSetting(name) != nil {
		return text + `; it belongs to the whole cluster: see "keyquorum help settings"`
	}
	if flag := n.find(name); flag != "" && !n[flag] {
		return text + "; use --" + flag + " on the command line"
	}
	if flag := n.nearest(strings.ToLower(strings.ReplaceAll(name, "_", "-"))); flag != "" {
		return text + "; did you mean " + spell(flag) + "?"
	}
	return text
}

// nearest returns the setting that is most like name, or "" if none is close.
func (n flagNames) nearest(name string) (best string) {
	most := 59 // percent of the letters in common
	for _, flag := range slices.Sorted(maps.Keys(n)) {
		score := 200 * commonLetters(name, flag) / (len(name) + len(flag))
		if strings.Contains(name, flag) { // such as rules-file, which is as close to secret-file as to rules
			score += 10
		}
		if n[flag] && score > most {
			best, most = flag, score
		}
	}
	return best
}

// commonLetters returns the length of the longest common subsequence.
func commonLetters(a, b string) int {
	row := make([]int, len(b)+1)
	for i := range len(a) {
		diagonal := 0
		for j := range len(b) {
			if a[i] == b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], max(diagonal, row[j], row[j+1])
		}
	}
	return row[len(b)]
}

// foreign matches NAME=VALUE of the variables that Kubernetes sets for a Service named keyquorum or keyquorum-*, and of
// the one that docker-compose.yml reads.
var foreign = regexp.MustCompile(
	`^KEYQUORUM_(IMAGE=|(\w+_)?(SERVICE_HOST=|SERVICE_PORT[=_]|PORT_\d+_(TCP|UDP|SCTP)|PORT=(tcp|udp|sctp)://))`)

// checkVariables warns of each KEYQUORUM_ variable that nothing reads. It never shows a value, which may be a secret.
func (s *settings) checkVariables(environ, args []string) {
	names := maps.Clone(s.names)
	names["api-token"] = true                          // see apiTokenEnv
	names["app-url"], names["app-secret"] = true, true // for applications, in app.env
	var read []string
	for flag, isSetting := range names {
		if isSetting {
			read = append(read, envName(flag))
		}
	}
	keyring, _ := s.variable("keyring")
	for _, text := range slices.Concat(args, keyring.texts, s.file["keyring"].texts) {
		if _, name, ok := strings.Cut(unquote(text), "env:"); ok {
			read = append(read, name)
		}
	}
	for _, entry := range slices.Sorted(slices.Values(environ)) {
		name, value, _ := strings.Cut(entry, "=")
		upper := strings.ToUpper(unquote(name))
		if same, _ := s.env(upper); same == value { // Windows ignores the case
			name = upper
		}
		rest, ours := strings.CutPrefix(upper, envPrefix)
		if ours && value != "" && !slices.Contains(read, name) && !foreign.MatchString(entry) {
			s.warn(name, "ignored: "+names.unknown(rest, envName))
		}
	}
}

// Suggestions maps commands that do not exist, comma-separated, to the advice for a user who has typed one of them.
type Suggestions map[string]string

// find returns a usage error with the advice for a command line, or nil if there is none.
func (all Suggestions) find(node *kong.Node, args []string) error {
	for _, word := range args {
		if child := childOf(node, word); child != node {
			node = child
			continue
		}
		typed := strings.TrimSpace(node.Path() + " " + word)
		matches := func(guess string) bool { return SameName(guess, typed) && !strings.HasPrefix(word, "-") }
		for guesses, advice := range all {
			if slices.ContainsFunc(strings.Split(guesses, ", "), matches) {
				return Usagef("%q is not a command. %s", typed, advice)
			}
		}
	}
	return nil
}
