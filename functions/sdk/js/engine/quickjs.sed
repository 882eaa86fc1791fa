# Lets each callback of a promise remember the record that has registered it; see `set_owner` in
# src/quickjs.rs. QuickJS has no hook for this that `await` calls.
s/^typedef struct JSJobEntry {/uint32_t ms_owner; & uint32_t owner;/
s/^typedef struct JSPromiseReactionData {/static struct list_head ms_reactions = LIST_HEAD_INIT(ms_reactions); & uint32_t owner; struct list_head ms_link;/
s/e->job_func = job_func;/& e->owner = ms_owner;/
s/rd->handler = js_dup(handler);/& rd->owner = ms_owner; list_add(\&rd->ms_link, \&ms_reactions);/
s/JS_FreeValueRT(rt, rd->handler);/& list_del(\&rd->ms_link);/
s/JS_EnqueueJob(ctx, promise_reaction_job, 5, args);/uint32_t outer = ms_owner; ms_owner = rd->owner; & ms_owner = outer;/
