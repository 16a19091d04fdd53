package main

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// computed takes the place of what a shell would compute, such as $TOKEN. Like all words in capitals, it is a placeholder.
const computed = "VALUE"

var (
	variable     = regexp.MustCompile(`^\$(\w+|\{[^}]*\})`)
	redirection  = regexp.MustCompile(`^\d?(>>|>&|<<<|<|>) *`)
	hereDocument = regexp.MustCompile(`^<<-? *['"]?(\w+)['"]?`)
)

// script splits shell code into simple commands. It knows as much of the shell's grammar as a manual needs.
type script struct {
	rest     string
	commands [][]string
}

func simpleCommands(code string) [][]string {
	s := script{rest: strings.ReplaceAll(code, "\\\n", "")}
	for s.rest != "" {
		s.list()
	}
	return s.commands
}

func (s *script) take(prefix string) (found bool) {
	s.rest, found = strings.CutPrefix(s.rest, prefix)
	return found
}

func (s *script) match(pattern *regexp.Regexp) []string {
	found := pattern.FindStringSubmatch(s.rest)
	if found != nil {
		s.take(found[0])
	}
	return found
}

// list reads commands up to a closing parenthesis, or to the end.
func (s *script) list() {
	var words []string
	end := func() { s.commands, words = append(s.commands, words), nil }
	defer end()
	for s.rest != "" && !s.take(")") {
		if here := s.match(hereDocument); here != nil {
			line, body, _ := strings.Cut(s.rest, "\n")
			_, after, _ := strings.Cut("\n"+body, "\n"+here[1]+"\n")
			s.rest = line + "\n" + after
			continue
		}
		switch {
		case s.take(" "), s.take("\t"):
		case s.take("\n"), s.take(";"), s.take("|"), s.take("&"):
			end()
		case s.take("#"):
			_, s.rest, _ = strings.Cut(s.rest, "\n")
			end()
		case s.take("<("):
			s.list()
			words = append(words, computed)
		case s.take("("):
			s.list()
		case s.match(redirection) != nil:
			s.word()
		default:
			words = append(words, s.word())
		}
	}
}

// word reads one word, and returns it without its quotes.
func (s *script) word() string {
	var word strings.Builder
	for quoted := false; s.rest != "" && (quoted || !strings.ContainsAny(s.rest[:1], " \t\n;|&()<>")); {
		switch {
		case s.take(`"`):
			quoted = !quoted
		case !quoted && s.take("'"):
			var text string
			text, s.rest, _ = strings.Cut(s.rest, "'")
			word.WriteString(text)
		case s.take("$("):
			s.list()
			word.WriteString(computed)
		case s.match(variable) != nil:
			word.WriteString(computed)
		default:
			if len(s.rest) > 1 {
				s.take(`\`)
			}
			word.WriteString(s.rest[:1])
			s.rest = s.rest[1:]
		}
	}
	return word.String()
}

// invocation is a call of keyquorum.
type invocation struct {
	args []string
	env  map[string]string
}

var (
	assignment = regexp.MustCompile(`^([A-Za-z_]\w*)=(.*)`)
	image      = regexp.MustCompile(`^([\w.:-]+/)*keyquorum(:[\w.-]+)?$`)
	// wrappers run the command that follows them, after that many arguments of their own.
	wrappers = map[string]int{
		"$": 0, "!": 0, "{": 0, "if": 0, "then": 0, "else": 0, "while": 0, "until": 0, "do": 0,
		"env": 0, "exec": 0, "nohup": 0, "sudo": 0, "time": 0, "watch": 0, "xargs": 0, "ssh": 1, "timeout": 1,
	}
	// flagsWithValue are those of the wrappers and of docker whose value could be mistaken for the program.
	flagsWithValue = []string{"-u", "-g", "-n", "--name", "--network", "--project", "--user", "--hostname"}
)

// invocationsIn returns the calls of keyquorum in shell code.
func invocationsIn(code string) (found []invocation) {
	for _, words := range simpleCommands(code) {
		found = append(found, unwrap(words, map[string]string{})...)
	}
	return found
}

// unwrap returns the calls of keyquorum that a simple command makes, itself or through another program.
func unwrap(words []string, env map[string]string) []invocation {
	if len(words) == 0 {
		return nil
	}
	program, args := words[0], words[1:]
	if set := assignment.FindStringSubmatch(program); set != nil {
		env[set[1]] = set[2]
		return unwrap(args, env)
	}
	if own, ok := wrappers[program]; ok {
		if args = args[min(own, len(args)):]; program == "ssh" {
			return invocationsIn(strings.Join(args, " "))
		}
		return unwrap(args, env)
	}
	switch name := strings.TrimSuffix(path.Base(program), ".exe"); {
	case slices.Contains(flagsWithValue, program):
		return unwrap(args[min(1, len(args)):], env)
	case strings.HasPrefix(program, "-"):
		return unwrap(args, env)
	case strings.Contains(program, " "): // text, not a program
	case name == "keyquorum":
		return []invocation{{args, env}}
	case (name == "sh" || name == "bash") && len(args) > 1 && args[0] == "-c":
		return invocationsIn(args[1])
	case name == "go" && slices.Index(args, "run") == 0:
		return unwrap(args[1:], env)
	case name == "kubectl" && slices.Contains(args, "exec") && slices.Contains(args, "--"):
		return unwrap(args[slices.Index(args, "--")+1:], env)
	case name == "docker", name == "docker-compose":
		return inContainer(args, env)
	}
	return nil
}

// inContainer finds the call in the arguments of "docker run", "docker exec" and their like in Compose.
func inContainer(args []string, env map[string]string) []invocation {
	run, exec := slices.Index(args, "run"), slices.Index(args, "exec")
	for i := max(run, exec) + 1; i > 0 && i < len(args); i++ {
		isImage := run >= 0 && (args[i] == "cli" || image.MatchString(args[i]))
		if (isImage || args[i] == "/keyquorum") && !slices.Contains(flagsWithValue, args[i-1]) {
			return []invocation{{args[i+1:], env}}
		}
	}
	return nil
}
