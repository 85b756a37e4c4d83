// What a producer and a worker do with jobs.

package main

import (
	"fmt"
	"math/rand/v2"

	"soak/millpond"
)

var (
	payload     any = map[string]any{"to": "ada@example.com", "tags": []any{"new", 1.5, nil}}
	workerID        = fmt.Sprintf("00000000-0000-4000-8000-%012x", rand.Int64N(1<<48))
	worker          = millpond.JobFetchInputWorker{Id: workerID, Host: "go", ProcessId: 1}
	fetchNumber int32
)

// workJobs creates a queue and a job, fails the job's first attempt, completes the second, and returns the job.
func workJobs(client *millpond.APIClient, queue string) *millpond.Job {
	jobs := client.JobsAPI
	var settings millpond.JobQueueInput
	settings.SetRetryLimit(1)
	settings.SetRetryDelay("0s")
	created := must(client.JobQueuesAPI.DefaultJobQueuesCreate(ctx).QueueId(queue).JobQueueInput(settings).Execute())
	expect(created.Id, queue)
	id := send(client, queue)

	brief := fetch(client, queue, false)
	expect(brief.Id, id)
	expect(brief.Data, payload)
	expect(must(jobs.DefaultJobsWhy(ctx, queue, id).Execute()).Reason != "", true)
	failure := millpond.JobFailInputJobsInner{Id: id, Output: map[string]any{"message": "mailbox is full"}}
	failure.SetLeaseGeneration(millpond.JobCancelInputJobsInnerLeaseGeneration{String: brief.LeaseGeneration})
	failures := millpond.JobFailInput{Jobs: []millpond.JobFailInputJobsInner{failure}}
	expect(must(jobs.DefaultJobQueuesFail(ctx, queue).JobFailInput(failures).Execute()).Ids, []string{id})
	expect(must(jobs.DefaultJobsGet(ctx, queue, id).Execute()).State, millpond.JOBSTATE_RETRY)

	full := fetch(client, queue, true)
	expect(full.AdditionalProperties["retry_limit"], 1.0)
	report := millpond.JobReportInput{Id: id, Logs: []string{"sending"}, Progress: 0.5}
	report.LeaseGeneration.String = full.LeaseGeneration
	must(jobs.DefaultJobQueuesReport(ctx, queue).JobReportInput(report).Execute())
	completion := millpond.JobCompleteInputJobsInner{Id: id, Output: "sent"}
	completion.SetLeaseGeneration(millpond.JobCancelInputJobsInnerLeaseGeneration{String: full.LeaseGeneration})
	completions := millpond.JobCompleteInput{Jobs: []millpond.JobCompleteInputJobsInner{completion}}
	expect(must(jobs.DefaultJobQueuesComplete(ctx, queue).JobCompleteInput(completions).Execute()).Ids, []string{id})

	job := must(jobs.DefaultJobsGet(ctx, queue, id).Wait("20s").Execute())
	expect(job.State, millpond.JOBSTATE_COMPLETED)
	expect(job.Data, payload)
	expect(job.Output, "sent")
	expect(first(job.Attempts).Outcome, millpond.ATTEMPTOUTCOME_FAILED)
	first(job.Logs)
	expect(first(must(jobs.DefaultJobQueuesFind(ctx, queue).JobFindInput(millpond.JobFindInput{}).Execute()).Jobs).Id, id)
	follow := millpond.JobFollowInput{Jobs: []millpond.JobFollowInputJobsInner{{Id: id, Queue: queue}}}
	first(first(must(jobs.DefaultJobsFollow(ctx).JobFollowInput(follow).Execute()).Jobs).Events)
	return job
}

func decodeErrors(client *millpond.APIClient, queue string) {
	absent := problemOf(client.JobQueuesAPI.DefaultJobQueuesGet(ctx, "absent").Execute())
	expect(absent.Code, "queue_not_found")
	expect(absent.Status, 404)
	var input millpond.JobFetchInput
	input.SetMaxJobs(-1)
	invalid := problemOf(client.JobsAPI.DefaultJobQueuesFetch(ctx, queue).JobFetchInput(input).Execute())
	expect(invalid.Code, "invalid_field")
	expect(invalid.GetField(), "max_jobs")
}

// runSteps stores a step and a call for a job, and reads them back.
func runSteps(client *millpond.APIClient, queue string) {
	jobs := client.JobsAPI
	id := send(client, queue)
	lease := fetch(client, queue, false).LeaseGeneration
	first(must(client.JobQueuesAPI.DefaultJobQueuesGroups(ctx, queue).Execute()).Groups)
	step := millpond.JobStepsInputStepsInner{Id: id, Name: "render", Result: payload}
	step.LeaseGeneration.String = lease
	steps := millpond.JobStepsInput{Steps: []millpond.JobStepsInputStepsInner{step}}
	stored := must(jobs.DefaultJobQueuesStep(ctx, queue).JobStepsInput(steps).Execute())
	expect(first(stored.Results).Outcome, millpond.STEPOUTCOME_STORED)
	call := millpond.JobCallInput{Name: "deliver", Total: 1, Jobs: []millpond.JobCallInputJobsInner{{Queue: queue}}}
	call.LeaseGeneration.String = lease
	called := must(jobs.DefaultJobsCall(ctx, queue, id).JobCallInput(call).Execute())
	expect(first(must(jobs.DefaultJobsSteps(ctx, queue, id).Execute()).Steps).Result, payload)
	children := must(jobs.DefaultJobsCallChildren(ctx, queue, id, called.Step.Number).Execute())
	expect(first(children.Children).State, millpond.CHILDSTATE_PENDING)
}

func sendFlowAndBatch(client *millpond.APIClient, queue string) {
	jobs := client.JobsAPI
	members := []millpond.JobFlowInputJobsInner{
		{Ref: "a", Queue: queue},
		{Ref: "b", Queue: queue, DependsOn: []string{"a"}},
	}
	flow := must(jobs.DefaultJobsFlow(ctx).JobFlowInput(millpond.JobFlowInput{Jobs: members}).Execute())
	first(must(jobs.DefaultJobFlowsGet(ctx, flow.FlowId).Execute()).Jobs)
	first(must(jobs.DefaultJobFlowsList(ctx).Execute()).Flows)
	expect(first(must(jobs.DefaultJobsParents(ctx, queue, flow.Ids["b"]).Execute()).Jobs).Id, flow.Ids["a"])

	batch := millpond.JobBatchInput{Jobs: []millpond.JobBatchAddInputJobsInner{{Queue: queue}}}
	batch.FinalJob.Queue = queue
	id := must(jobs.DefaultJobBatchesCreate(ctx).JobBatchInput(batch).Execute()).Batch.Id
	expect(must(jobs.DefaultJobBatchesGet(ctx, id).Execute()).Id, id)
	first(must(jobs.DefaultJobBatchesList(ctx).Execute()).Batches)
}

func send(client *millpond.APIClient, queue string) string {
	job := millpond.JobSendInputJobsInner{Data: payload}
	job.SetGroup(millpond.JobBatchAddInputJobsInnerGroup{Id: "tenant"})
	input := millpond.JobSendInput{Jobs: []millpond.JobSendInputJobsInner{job}}
	return first(must(client.JobsAPI.DefaultJobQueuesSend(ctx, queue).JobSendInput(input).Execute()).Results).Id
}

func fetch(client *millpond.APIClient, queue string, includeMetadata bool) *millpond.FetchedJob {
	var input millpond.JobFetchInput
	input.SetWorker(worker)
	fetchNumber++
	input.SetFetchNumber(fetchNumber)
	input.SetIncludeMetadata(includeMetadata)
	return first(must(client.JobsAPI.DefaultJobQueuesFetch(ctx, queue).JobFetchInput(input).Execute()).Jobs).FetchedJob
}
