"""Nothing imports this: only the setting CRON names it."""

from django import tasks

from felixresp.tasks import current_job


@tasks.task(takes_context=True)
async def tick(context):
    return context.task_result.enqueued_at == current_job().due_at
