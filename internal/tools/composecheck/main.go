// Command composecheck loads compose files with the library that docker compose v2 itself loads them with, and fails
// if it refuses one, or if several services build one image: Compose builds them in parallel, and they collide.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
)

func main() {
	for _, file := range os.Args[1:] {
		services, err := load(file)
		if err != nil {
			fmt.Fprintf(os.Stderr, "composecheck: %s: %v\n", file, err)
			os.Exit(1)
		}
		fmt.Printf("%s: docker compose v2 accepts it, with the services %s\n", file, strings.Join(services, ", "))
	}
}

func load(file string) ([]string, error) {
	options, err := cli.NewProjectOptions([]string{file}, cli.WithOsEnv, cli.WithProfiles([]string{"*"}))
	if err != nil {
		return nil, err
	}
	project, err := options.LoadProject(context.Background())
	if err != nil {
		return nil, err
	}
	builders := map[string]string{}
	for name, service := range project.Services {
		if service.Build == nil || service.Image == "" {
			continue
		}
		if other, ok := builders[service.Image]; ok {
			return nil, fmt.Errorf("%s and %s both build %s: keep build in one of them", other, name, service.Image)
		}
		builders[service.Image] = name
	}
	return project.ServiceNames(), nil
}
