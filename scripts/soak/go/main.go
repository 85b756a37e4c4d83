// Uses a generated client against a server, directly and through proxies that imitate a newer server. The arguments are
// the server's URL and a prefix for the names of resources. scripts/soak/go-client generates the client and runs this.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"reflect"

	"soak/millpond"
)

var (
	adminKey = os.Getenv("MILLPOND_ADMIN_KEY")
	ctx      = context.WithValue(context.Background(), millpond.ContextAccessToken, adminKey)
)

func main() {
	server, prefix := os.Args[1], os.Args[2]
	useEverything(connect(server), prefix+"-direct")

	withFields := proxy(server, addField)
	defer withFields.Close()
	client := connect(withFields.URL)
	queue := prefix + "-proxied"
	job := useEverything(client, queue)
	expect(job.AdditionalProperties[addedLater], true)

	withValues := proxy(server, replaceEnumValues)
	defer withValues.Close()
	client = connect(withValues.URL)
	job = must(client.JobsAPI.DefaultJobsGet(ctx, queue, job.Id).Execute())
	expect(job.State, millpond.JOBSTATE_UNKNOWN_DEFAULT_OPEN_API)
	expect(problemOf(client.JobQueuesAPI.DefaultJobQueuesGet(ctx, "absent").Execute()).Code, addedLater)
}

// useEverything runs every scenario on resources whose names start with queue, and returns a completed job.
func useEverything(client *millpond.APIClient, queue string) *millpond.Job {
	job := workJobs(client, queue)
	decodeErrors(client, queue)
	runSteps(client, queue)
	sendFlowAndBatch(client, queue)
	readSchedules(client, queue)
	readStatistics(client, queue)
	readLargeLimit(client, queue)
	workMessage(client, queue+"-plain")
	workTopic(client, queue+"-topic")
	copyKey(client)
	readServer(client, queue)
	return job
}

func connect(url string) *millpond.APIClient {
	configuration := millpond.NewConfiguration()
	configuration.Servers = millpond.ServerConfigurations{{URL: url}}
	return millpond.NewAPIClient(configuration)
}

// must returns the result of a call that has to succeed.
func must[T any](result T, _ *http.Response, err error) T {
	var failure *millpond.GenericOpenAPIError
	if errors.As(err, &failure) {
		panic(fmt.Sprintf("%v: %s", err, failure.Body()))
	}
	check(err)
	return result
}

// problemOf returns the error of a call that has to fail, as the guide describes.
func problemOf[T any](_ T, _ *http.Response, err error) (problem millpond.Problem) {
	var failure *millpond.GenericOpenAPIError
	if !errors.As(err, &failure) || failure.Model() == nil {
		panic(fmt.Sprintf("expected an error that the client decoded, got %v", err))
	}
	check(json.Unmarshal(failure.Body(), &problem))
	return problem
}

// first returns the first item of a list. An empty list would not show that its items can be decoded.
func first[T any](items []T) T {
	if len(items) == 0 {
		panic(fmt.Sprintf("the %T is empty", items))
	}
	return items[0]
}

func expect[T any](actual, expected T) {
	if !reflect.DeepEqual(actual, expected) {
		panic(fmt.Sprintf("expected %#v, got %#v", expected, actual))
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
