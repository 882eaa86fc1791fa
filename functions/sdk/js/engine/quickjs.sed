# Lets each callback of a promise remember the record that has registered it; see `set_owner` in
# src/quickjs.rs. QuickJS has no hook for this that `await` calls.
s/^typedef struct JSJobEntry {/uint32_t ms_owner; & uint32_t owner;/
s/^typedef struct JSPromiseReactionData {/& uint32_t owner;/
s/e->job_func = job_func;/& e->owner = ms_owner;/
s/rd->handler = js_dup(handler);/& rd->owner = ms_owner;/
s/JS_EnqueueJob(ctx, promise_reaction_job, 5, args);/uint32_t outer = ms_owner; ms_owner = rd->owner; & ms_owner = outer;/
