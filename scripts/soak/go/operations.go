// What an operator reads.

package main

import (
	"fmt"
	"net/http"
	"strings"

	"soak/millpond"
)

func readSchedules(client *millpond.APIClient, queue string) {
	queues := client.JobQueuesAPI
	schedule := millpond.JobScheduleInput{Expression: "0 0 1 1 *"}
	schedule.SetJob(millpond.JobScheduleInputJob{Data: payload})
	must(queues.DefaultJobQueuesSchedule(ctx, queue).JobScheduleInput(schedule).Execute())
	expect(first(must(queues.DefaultJobSchedulesList(ctx).Upcoming(2).Execute()).Schedules).Job.Data, payload)
}

// readLargeLimit reads a number that exceeds 32 bits.
func readLargeLimit(client *millpond.APIClient, name string) {
	const maximum = 5_000_000_000
	// The integers of requests have 32 bits, so the generated client cannot set this limit.
	request, err := http.NewRequest(http.MethodPut, client.GetConfig().Servers[0].URL+"/v1/limits/"+name,
		strings.NewReader(fmt.Sprintf(`{"max": %d, "per": "1h"}`, maximum)))
	check(err)
	request.Header.Set("Authorization", "Bearer "+adminKey)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	check(err)
	check(response.Body.Close())
	expect(response.StatusCode, http.StatusOK)
	expect(must(client.LimitsAPI.DefaultLimitsGet(ctx, name).Execute()).Max, maximum)
	first(must(client.LimitsAPI.DefaultLimitsList(ctx).Execute()).Limits)
}

func copyKey(client *millpond.APIClient) {
	keys := client.KeysAPI
	id := must(keys.KeysCreate(ctx).KeyInput(millpond.KeyInput{Role: millpond.PtrString("viewer")}).Execute()).KeyId
	first(must(keys.KeysList(ctx).Execute()).Keys)
	expect(must(keys.KeysExport(ctx, id).Execute()).KeyId, id)
}

func readStatistics(client *millpond.APIClient, queue string) {
	var input millpond.JobSuperviseInput
	input.SetSample(true)
	must(client.JobQueuesAPI.DefaultJobsSupervise(ctx).JobSuperviseInput(input).Execute())
	first(must(client.QueuesAPI.DefaultQueuesStatistics(ctx, queue).Percentiles("50").Execute()).Samples)
}

func readServer(client *millpond.APIClient, queue string) {
	first(must(client.JobQueuesAPI.DefaultJobQueuesList(ctx).Execute()).JobQueues)
	first(must(client.QueuesAPI.DefaultQueuesList(ctx).Execute()).Queues)
	first(must(client.TopicsAPI.DefaultTopicsList(ctx).Execute()).Topics)
	first(must(client.QueuesAPI.DefaultOverviewGet(ctx).Execute()).Items)
	first(must(client.WorkersAPI.DefaultWorkersList(ctx).Execute()).Workers)
	first(must(client.EnvironmentsAPI.EnvironmentsListAll(ctx).Execute()).Environments)
	must(client.QueuesAPI.DefaultDemandGet(ctx).Queues(queue).Execute())
	must(client.QueuesAPI.DefaultFeaturesList(ctx).Execute())
	must(client.AlertsAPI.DefaultAlertSettingsGet(ctx).Execute())
	must(client.KeysAPI.CredentialGet(ctx).Execute())
	must(client.ServerAPI.ServersList(ctx).Execute())
	must(client.ServerAPI.RegionsList(ctx).Execute())
	must(client.ServerAPI.Health(ctx).Execute())
}
