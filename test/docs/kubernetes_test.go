package docs_test

import (
	"cmp"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// valueSchema is a value in the chart's values.schema.json.
type valueSchema struct{ Properties map[string]valueSchema }

// has reports whether there is a value with a name such as image.tag.
func (s valueSchema) has(name string) bool {
	for key := range strings.SplitSeq(name, ".") {
		var ok bool
		if s, ok = s.Properties[key]; !ok {
			return false
		}
	}
	return true
}

// readChartFile decodes a file of the chart. JSON is YAML too.
func readChartFile[T any](t *testing.T, name string) (content T) {
	t.Helper()
	text, err := os.ReadFile(testkit.Root("deploy/helm/keyquorum", name))
	if err == nil {
		err = yaml.Unmarshal(text, &content)
	}
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// kubernetesPages are in the order in which an operator follows them.
var kubernetesPages = []string{"docs/operating/kubernetes.md", "docs/operating/kubernetes-maintenance.md"}

// kubernetesCommands returns the shell commands of those pages, each on one line.
func kubernetesCommands(t *testing.T) (lines []string) {
	t.Helper()
	for _, name := range kubernetesPages {
		script := strings.Join(testkit.ReadPage(t, name).Code(t, "", "sh"), "")
		for line := range strings.Lines(strings.ReplaceAll(script, "\\\n", "")) {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return lines
}

// setValues returns the values that a helm command sets.
func setValues(command string) map[string]string {
	values := map[string]string{}
	for _, flag := range regexp.MustCompile(`--set\S* (\S+)`).FindAllStringSubmatch(command, -1) {
		for assignment := range strings.SplitSeq(flag[1], ",") {
			name, value, _ := strings.Cut(assignment, "=")
			values[name] = value
		}
	}
	return values
}

// Without image.tag, the chart runs the image of its appVersion, which must know all of the chart's flags.
func TestTheChartHasTheNewestVersion(t *testing.T) {
	changelog, err := os.ReadFile(testkit.Root("CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}
	newest := string(regexp.MustCompile(`\n## (\S+)`).FindSubmatch(changelog)[1])
	if chart := readChartFile[map[string]string](t, "Chart.yaml"); chart["version"] != newest || chart["appVersion"] != newest {
		t.Errorf("Chart.yaml has %v: set version and appVersion to %s", chart, newest)
	}
}

func TestKubernetesPagesInstallTheImageThatTheyBuild(t *testing.T) {
	defaultTag := readChartFile[map[string]string](t, "Chart.yaml")["appVersion"]
	var built, pushed, installed string
	values := map[string]string{}
	for _, command := range kubernetesCommands(t) {
		switch words := strings.Fields(command); strings.Join(words[:min(2, len(words))], " ") {
		case "make image":
			_, built, _ = strings.Cut(command, " IMAGE=")
		case "docker push":
			if pushed = words[2]; pushed != built {
				t.Errorf("%s: the image that was built is %q", command, built)
			}
		case "helm install", "helm upgrade":
			if !slices.Contains(words, "--reuse-values") {
				clear(values)
			}
			maps.Copy(values, setValues(command))
			installed = values["image.repository"] + ":" + cmp.Or(values["image.tag"], defaultTag)
			if installed != pushed {
				t.Errorf("%s: this installs %s, but the image that was pushed is %q", command, installed, pushed)
			}
		}
	}
	if installed == "" {
		t.Error("the pages install nothing")
	}
}

func TestKubernetesPagesNameValuesOfTheChart(t *testing.T) {
	schema := readChartFile[valueSchema](t, "values.schema.json")
	for _, command := range kubernetesCommands(t) {
		for name := range setValues(command) {
			if !schema.has(name) {
				t.Errorf("%s: the chart has no value %s", command, name)
			}
		}
	}
	mention := regexp.MustCompile("`((\\w+)(?:\\.\\w+)+)[`=]")
	for _, name := range kubernetesPages {
		for _, m := range mention.FindAllStringSubmatch(testkit.ReadPage(t, name).Prose, -1) {
			if value, group := m[1], m[2]; schema.has(group) && !schema.has(value) {
				t.Errorf("%s: the chart has no value %s", name, value)
			}
		}
	}
}
